// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A message that a member received. Pass it to <code>acknowledge</code>.
 *
 * @param number The message's id. It stays the same if the message is later delivered to another
 * member.
 *
 * @param value The value that was sent.
 */
public record Message<V>(
    long number,
    V value
) {
}
