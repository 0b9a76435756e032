// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * Entries of a range, in the order of their keys or backwards.
 *
 * @param total The number of entries in the whole range, regardless of limit and filters.
 *
 * @param isCounted false if counting stopped at <code>total</code>, which <code>UNCOUNTED</code>
 * permits.
 *
 * @param after The key after which to continue if the limit has cut the result short; empty if
 * nothing follows.
 */
public record EtcdPage(
    List<EtcdEntry> entries,
    long total,
    boolean isCounted,
    byte[] after
) {
}
