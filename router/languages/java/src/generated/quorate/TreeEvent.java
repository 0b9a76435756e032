// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A change that a watch reports.
 *
 * @param kind <code>put</code>, <code>removed</code>, <code>expired</code>, <code>cleared</code>,
 * <code>listed</code>, <code>progress</code>, or a kind of this type.
 *
 * @param revision It grows within a partition.
 *
 * @param key Absent if the event concerns all keys. Null if absent.
 *
 * @param value The new value. Null if absent.
 *
 * @param previous The value before, if the watch asked for it. Null if absent.
 */
public record TreeEvent<V>(
    String kind,
    long revision,
    long partition,
    String key,
    V value,
    V previous
) {
}
