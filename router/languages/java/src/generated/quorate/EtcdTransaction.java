// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * Steps that run atomically: those of <code>then</code> if all checks hold, and those of
 * <code>otherwise</code> if not. All checks, including those of nested transactions, are evaluated
 * before the first step runs.
 *
 * @param then The steps that run if all checks hold. Each is an <code>EtcdPut</code>,
 * <code>EtcdDelete</code>, <code>EtcdRange</code> or <code>EtcdTransaction</code>.
 */
public record EtcdTransaction(
    List<EtcdCheck> checks,
    List<EtcdStep> then,
    List<EtcdStep> otherwise
) {
}
