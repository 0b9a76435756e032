// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * The result of a transaction.
 *
 * @param held Whether all checks held, so that the steps of <code>then</code> ran instead of those of
 * <code>otherwise</code>.
 *
 * @param revision The revision of the transaction, and of the entries that it set.
 *
 * @param results The results of the steps that ran, in their order.
 */
public record TransactionResult<K, V>(
    boolean held,
    long revision,
    List<KvStepResult<K, V>> results
) {
}
