// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;
import java.util.Map;

/**
 * The result of a <code>Get</code> of a range.
 *
 * @param items Keys with their entries, in order.
 *
 * @param more Whether the range has more entries than this page. That happens if the limit was
 * reached. It also happens if the result exceeded 256 KiB, and a compaction kept the client from
 * reading the rest.
 */
public record KvPage<K, V>(
    List<Map.Entry<K, KvEntry<V>>> items,
    boolean more
) {
}
