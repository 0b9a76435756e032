// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * The limits of a work queue or of a lane; see <code>setLimits</code>.
 *
 * @param rate The most tasks that start in <code>per</code> seconds, or nothing for no limit. Null if
 * absent.
 *
 * @param per  Null if absent.
 *
 * @param burst The most tasks that may start together after a pause. Null if absent.
 *
 * @param running The most tasks that all workers together may have at once, or nothing for no limit.
 * Null if absent.
 */
public record WorkLimits(
    Long rate,
    Duration per,
    Long burst,
    Long running
) {
}
