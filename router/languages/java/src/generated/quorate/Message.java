// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A message that a member received. Pass it to <code>acknowledge</code>.
 *
 * @param number Identifies the message. It is the same when another member gets the message later.
 *
 * @param value The value that was sent.
 */
public record Message<V>(
    long number,
    V value
) {
}
