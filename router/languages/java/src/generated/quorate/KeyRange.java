// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The message <code>KeyRange</code>.
 *
 * @param start The first key of the range; absent: it begins with the first of all. Null if absent.
 *
 * @param end The range ends before this key; absent: with the last of all. Null if absent.
 */
public record KeyRange<K>(
    K start,
    K end
) {
}
