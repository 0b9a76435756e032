// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The range of revisions of a key space that can be read.
 *
 * @param oldest 0: all.
 *
 * @param latest The present one.
 */
public record EtcdHistory(
    long oldest,
    long latest
) {
}
