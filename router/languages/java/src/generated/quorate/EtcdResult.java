// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * The result of a transaction.
 *
 * @param revision The key space's revision after the transaction.
 *
 * @param held Whether all checks held.
 *
 * @param results For each step that ran: the previous <code>EtcdEntry</code> or nothing of a put, and
 * otherwise an <code>EtcdDeleted</code>, <code>EtcdPage</code> or <code>EtcdOutcome</code>.
 */
public record EtcdResult(
    long revision,
    boolean held,
    List<EtcdStepResult> results
) {
}
