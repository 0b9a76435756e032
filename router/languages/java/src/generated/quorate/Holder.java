// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The holder of a lock.
 *
 * @param session The number of the holder's session in the lock's group. <code>quorate session
 * ls</code> shows it.
 *
 * @param token The grant's fencing token.
 */
public record Holder(
    long session,
    long token
) {
}
