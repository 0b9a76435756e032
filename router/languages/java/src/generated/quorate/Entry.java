// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The value of a key, with its revisions and expiry.
 *
 * @param value The entry's value, or a <code>UnreadableException</code> if the stored bytes cannot be
 * decoded.
 *
 * @param revision The revision of the change that set the value. It only grows.
 *
 * @param created The revision of the change that created the entry.
 *
 * @param expires When the entry expires, in milliseconds of the group's log time, or nothing if it
 * never does. Null if absent.
 *
 * @param session The number of the session that the entry is bound to, or nothing. A bound entry is
 * removed when its session ends. Null if absent.
 */
public record Entry<V>(
    V value,
    long revision,
    long created,
    Long expires,
    Long session
) {
}
