// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * The range of revisions of a key space that can be read.
 *
 * @param oldest The oldest revision that can be read, or 0 if nothing is compacted.
 *
 * @param latest The current revision.
 *
 * @param seconds For how many seconds revisions are kept, or nothing if they stay until
 * <code>compact</code>. Null if absent.
 */
public record KvHistory(
    long oldest,
    long latest,
    Duration seconds
) {
}
