// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * Reads an entry, or a range of them. A filter of 0 is off.
 *
 * @param rangeEnd As in <code>EtcdDelete</code>.
 *
 * @param revision Read as it was at that revision; 0: now.
 *
 * @param limit The maximum number of entries to return; 0: all.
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
