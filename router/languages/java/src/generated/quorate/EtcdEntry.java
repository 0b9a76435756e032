// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * An entry of an etcd key space: a key and its value, with its revisions, version and lease.
 *
 * @param modRevision The revision of the last change.
 *
 * @param createRevision The revision at which the key was created.
 *
 * @param version The number of puts since the key was created, including the first.
 *
 * @param lease The id of the lease that the entry is attached to, or 0 if it has none.
 */
public record EtcdEntry(
    byte[] key,
    byte[] value,
    long modRevision,
    long createRevision,
    long version,
    long lease
) {
}
