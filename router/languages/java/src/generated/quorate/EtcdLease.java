// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * How long a lease lasts.
 *
 * @param ttl Its time to live in seconds.
 *
 * @param left Seconds until it ends, unless it is renewed.
 */
public record EtcdLease(
    long ttl,
    long left
) {
}
