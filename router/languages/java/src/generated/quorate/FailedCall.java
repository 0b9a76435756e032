// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * A timer or a <code>sessionEnded</code> call that has failed. The failed call changed nothing.
 *
 * @param id The call's id within its state machine. Pass it to <code>retry</code> or
 * <code>drop</code>.
 *
 * @param unixMs The time of the failure, in Unix milliseconds. Use it to find the error in the nodes'
 * logs.
 */
public record FailedCall<V>(
    long id,
    String method,
    List<V> arguments,
    long unixMs
) {
}
