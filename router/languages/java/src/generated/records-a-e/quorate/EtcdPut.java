// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * Sets an entry.
 *
 * @param flags See <code>EtcdFlag</code>.
 */
public record EtcdPut(
    byte[] key,
    byte[] value,
    long lease,
    long flags
) {
}
