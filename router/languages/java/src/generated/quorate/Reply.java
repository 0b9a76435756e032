// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The acknowledgement of a message.
 *
 * @param id The id of the member that acknowledged it.
 *
 * @param value The member's reply, or nothing if the member gave no reply.
 */
public record Reply<K, V>(
    K id,
    V value
) {
}
