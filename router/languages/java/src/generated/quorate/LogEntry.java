// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * An entry of a log.
 *
 * @param index Its place in the log, from 0. It never changes.
 *
 * @param value A <code>UnreadableException</code> if the bytes are not a valid value.
 *
 * @param revision The revision of its append.
 */
public record LogEntry<V>(
    long index,
    V value,
    long revision
) {
}
