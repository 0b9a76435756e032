// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A holder of a read-write lock.
 *
 * @param session The number of the holder's session in the lock's group. <code>quorate session
 * ls</code> shows it.
 *
 * @param token The grant's fencing token.
 *
 * @param writes Whether this holder has the lock for writing.
 */
public record ReadWriteHolder(
    long session,
    long token,
    boolean writes
) {
}
