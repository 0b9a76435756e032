// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * The range of revisions of a key space that can be read.
 *
 * @param oldest The oldest revision that can be read; 0: any.
 *
 * @param latest The present revision.
 *
 * @param seconds For how long revisions are kept; absent: until <code>compact</code>. Null if absent.
 */
public record KvHistory(
    long oldest,
    long latest,
    Duration seconds
) {
}
