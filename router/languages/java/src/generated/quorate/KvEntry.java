// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The value of a key, with its revisions and its lease.
 *
 * @param value The entry's value, or a <code>UnreadableException</code> if the stored bytes are not a
 * valid value.
 *
 * @param revision The revision of the change that set the value: etcd's <code>modRevision</code>.
 *
 * @param created The revision of the change that created the entry: etcd's
 * <code>createRevision</code>.
 *
 * @param changes How often the value was set since the entry was created, counting from 1: etcd's
 * <code>version</code>.
 *
 * @param lease The number of the lease that the entry is attached to, or nothing. Null if absent.
 */
public record KvEntry<V>(
    V value,
    long revision,
    long created,
    long changes,
    Long lease
) {
}
