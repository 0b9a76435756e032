// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * Sets an entry.
 *
 * @param flags Added up. 1: return the previous entry, 2: keep the value, 4: keep the lease.
 */
public record EtcdPut(
    byte[] key,
    byte[] value,
    long lease,
    long flags
) {
}
