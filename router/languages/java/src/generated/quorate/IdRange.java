// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * Consecutive ids.
 *
 * @param start The first id.
 *
 * @param stop One more than the last id.
 */
public record IdRange(
    long start,
    long stop
) {
}
