// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * One grant of a semaphore's permits.
 *
 * @param session The number of the holder's session in the semaphore's group. <code>quorate session
 * ls</code> shows it.
 *
 * @param token The grant's fencing token.
 *
 * @param count The number of permits.
 */
public record PermitHolder(
    long session,
    long token,
    long count
) {
}
