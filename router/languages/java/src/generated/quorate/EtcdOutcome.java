// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * The result of a transaction.
 *
 * @param held Whether all checks of the transaction succeeded.
 *
 * @param results The result of each step that ran. For a put, it is the previous
 * <code>EtcdEntry</code> or nothing. For the other steps, it is an <code>EtcdDeleted</code>,
 * <code>EtcdPage</code> or <code>EtcdOutcome</code>.
 */
public record EtcdOutcome(
    boolean held,
    List<EtcdStepResult> results
) {
}
