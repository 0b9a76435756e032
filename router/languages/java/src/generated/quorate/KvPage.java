// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;
import java.util.Map;

/**
 * The result of a <code>Get</code> of a range.
 *
 * @param items Keys with their entries, in order.
 *
 * @param more Whether the range has more entries: the limit was reached. Or a compaction came before
 * the client had read all beyond the first 256 KiB.
 */
public record KvPage<K, V>(
    List<Map.Entry<K, KvEntry<V>>> items,
    boolean more
) {
}
