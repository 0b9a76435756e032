// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * Steps that run at one moment: those of <code>then</code> if all checks hold, and those of
 * <code>otherwise</code> if not. The checks of a transaction within another one are judged before the
 * first step of all runs.
 *
 * @param then <code>EtcdPut</code>, <code>EtcdDelete</code>, <code>EtcdRange</code> and
 * <code>EtcdTransaction</code>.
 */
public record EtcdTransaction(
    List<EtcdCheck> checks,
    List<EtcdStep> then,
    List<EtcdStep> otherwise
) {
}
