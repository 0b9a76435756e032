// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * The limits of a work queue; see <code>setLimits</code>.
 *
 * @param rate This many tasks start in <code>per</code> seconds; absent: any number. Null if absent.
 *
 * @param per  Null if absent.
 *
 * @param burst This many may start together after a pause. Null if absent.
 *
 * @param running Workers have at most this many tasks at once; absent: any number. Null if absent.
 */
public record WorkLimits(
    Long rate,
    Duration per,
    Long burst,
    Long running
) {
}
