// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A lease's time to live, and how much of it remains.
 *
 * @param ttl The lease's time to live in seconds.
 *
 * @param left Seconds until the lease ends, unless it is renewed.
 */
public record EtcdLease(
    long ttl,
    long left
) {
}
