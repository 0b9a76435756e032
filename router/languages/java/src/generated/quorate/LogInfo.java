// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * The extent and the limits of a log.
 *
 * @param first The index of the first entry that is left.
 *
 * @param next The index that the next entry gets.
 *
 * @param bytes The size of the encoded values, approximately.
 *
 * @param maxEntries  Null if absent.
 *
 * @param maxBytes  Null if absent.
 *
 * @param maxAge The retention limits, as set by <code>retain</code>. nothing means no limit. Null if
 * absent.
 */
public record LogInfo(
    long first,
    long next,
    long bytes,
    Long maxEntries,
    Long maxBytes,
    Duration maxAge
) {
}
