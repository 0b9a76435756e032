// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The range of revisions of a key space that can be read.
 *
 * @param oldest The oldest revision that can be read; 0 if nothing is compacted.
 *
 * @param latest The current revision.
 */
public record EtcdHistory(
    long oldest,
    long latest
) {
}
