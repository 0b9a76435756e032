// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A candidate in an election; the leader is also a candidate.
 *
 * @param id The id of this candidacy. It is the revision at which the candidacy began.
 *
 * @param session The number of the candidate's session in the election's group.
 *
 * @param data The data that the candidate campaigned with; a <code>UnreadableException</code> if the
 * bytes are not a valid value.
 */
public record Candidate<V>(
    long id,
    long session,
    V data
) {
}
