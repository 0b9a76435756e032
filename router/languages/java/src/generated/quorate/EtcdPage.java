// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * Entries of a range, in the order of their keys or backwards.
 *
 * @param total The entries of the whole range, whatever its limit and filters are.
 *
 * @param isCounted false: there are more than <code>total</code>, which <code>UNCOUNTED</code>
 * permits.
 *
 * @param after The key behind which to go on reading, if the limit has kept entries out; empty:
 * nothing follows.
 */
public record EtcdPage(
    List<EtcdEntry> entries,
    long total,
    boolean isCounted,
    byte[] after
) {
}
