// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;
import java.util.Map;

/**
 * One page of a range's entries, in order, as they were at one position.
 *
 * @param items Keys with their values, or elements. There may be none.
 *
 * @param position The position at which the page was read. The page includes all changes up to this
 * position, and none after it. Pass the position to <code>watch</code> to follow later changes. Null
 * if absent.
 */
public record KeyKvEntryPage<K, V>(
    List<Map.Entry<K, KvEntry<V>>> items,
    String position
) {
}
