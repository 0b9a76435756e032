// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * How long a lease lasts.
 *
 * @param ttl Its time to live in seconds. Absent: it ends with a client's session. Null if absent.
 *
 * @param left Seconds until it ends, unless it is renewed before, counted at the last write to the
 * Raft group. Absent without a time to live. Null if absent.
 */
public record LeaseInfo(
    Duration ttl,
    Duration left
) {
}
