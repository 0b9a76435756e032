// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * An entry of a log.
 *
 * @param index The entry's position in the log. It never changes, and no other entry ever gets it.
 *
 * @param value The entry's value, or a <code>UnreadableException</code> if the stored bytes cannot be
 * decoded.
 *
 * @param revision The revision at which the entry was appended.
 */
public record LogEntry<V>(
    long index,
    V value,
    long revision
) {
}
