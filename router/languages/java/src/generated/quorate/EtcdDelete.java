// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * Removes an entry, or a range of them.
 *
 * @param rangeEnd Empty: only <code>key</code>; <code>b"&#92;0"</code>: to the last key; otherwise
 * the range ends before this key.
 *
 * @param flags 1: return the previous entries.
 */
public record EtcdDelete(
    byte[] key,
    byte[] rangeEnd,
    long flags
) {
}
