// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A range of keys that were removed at once.
 *
 * @param start The first key of the range, or nothing if the range has no lower bound. Null if
 * absent.
 *
 * @param end The range ends before this key. Absent if the range has no upper bound. Null if absent.
 */
public record KeyRange<K>(
    K start,
    K end
) {
}
