// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A member of a group.
 *
 * @param id The member's id, chosen by the client that joined.
 *
 * @param metadata The data that the client gave about itself, such as its address.
 *
 * @param session The number of the client's session in the Raft group. <code>quorate session
 * ls</code> shows it.
 *
 * @param token The fencing token of the membership.
 *
 * @param isLost Whether the client's session has ended. The member may come back within its grace
 * period.
 */
public record Member<K, V>(
    K id,
    V metadata,
    long session,
    long token,
    boolean isLost
) {
}
