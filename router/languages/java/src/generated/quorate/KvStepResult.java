// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * One of several kinds.
 *
 * @param removed  Null if absent.
 *
 * @param entry  Null if absent.
 *
 * @param page  Null if absent.
 */
public record KvStepResult<K, V>(
    Boolean removed,
    KvEntry<V> entry,
    KvPage<K, V> page
) {
}
