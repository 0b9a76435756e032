// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;
import java.util.Map;

/**
 * A part of a range, in order, as it was at one position.
 *
 * @param items Keys with their values, or elements. There may be none.
 *
 * @param position Where the page was read: it shows all changes up to there, and no later one. Pass
 * it to <code>watch</code> to follow what changes from there on. Null if absent.
 */
public record KeyValuePage<K, V>(
    List<Map.Entry<K, V>> items,
    String position
) {
}
