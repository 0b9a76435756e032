// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * A lease's time to live, and how much of it remains.
 *
 * @param ttl The lease's time to live in seconds, or nothing if it ends with a client's session. Null
 * if absent.
 *
 * @param left Seconds until the lease ends unless it is renewed, as of the last write to the Raft
 * group. Absent if the lease has no time to live. Null if absent.
 */
public record LeaseInfo(
    Duration ttl,
    Duration left
) {
}
