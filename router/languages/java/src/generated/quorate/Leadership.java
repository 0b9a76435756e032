// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * The leader of an election, and the candidates who wait.
 *
 * @param leader The current leader, or nothing if there is none. Null if absent.
 *
 * @param term The leader's fencing token, which grows with each leader; 0 if there is no leader.
 *
 * @param candidates The waiting candidates, in the order in which they would lead. Only
 * <code>leadership</code> fills this field.
 */
public record Leadership<V>(
    Candidate<V> leader,
    long term,
    List<Candidate<V>> candidates
) {
}
