// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * A timer or a call of <code>sessionEnded</code> that has failed, and changed nothing.
 *
 * @param id Its number in its state machine, for <code>retry</code> and <code>drop</code>.
 *
 * @param unixMs When it failed, in milliseconds since 1970. The nodes logged its error then.
 */
public record FailedCall<V>(
    long id,
    String method,
    List<V> arguments,
    long unixMs
) {
}
