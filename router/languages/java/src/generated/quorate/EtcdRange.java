// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * Reads an entry, or a range of them. The <code>min</code> and <code>max</code> fields filter by
 * revision; 0 turns a filter off.
 *
 * @param rangeEnd The end of the range, as in <code>EtcdDelete</code>. If it is empty, only
 * <code>key</code> is read.
 *
 * @param revision The revision at which to read, or 0 for the current state.
 *
 * @param limit The maximum number of entries to return, or 0 for no limit.
 *
 * @param flags Added up. 1: only keys, 2: only the count, 4: in reverse, 8: without a count.
 */
public record EtcdRange(
    byte[] key,
    byte[] rangeEnd,
    long revision,
    long limit,
    long flags,
    long minMod,
    long maxMod,
    long minCreate,
    long maxCreate
) {
}
