// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * Removes an entry, or a range of them.
 *
 * @param rangeEnd The end of the range. If it is empty, the range is only <code>key</code>. With
 * <code>b"&#92;0"</code>, the range has no upper bound. Otherwise it ends before this key.
 *
 * @param flags 1: return the previous entries.
 */
public record EtcdDelete(
    byte[] key,
    byte[] rangeEnd,
    long flags
) {
}
