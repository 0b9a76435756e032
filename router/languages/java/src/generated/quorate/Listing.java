// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A primitive in the list of <code>primitives</code>.
 *
 * @param type The primitive's type, as the name of the client's method that opens it, such as
 * <code>map</code>.
 *
 * @param created The revision at which the primitive was created.
 *
 * @param partitions The number of partitions; 0 for a primitive that is not partitioned.
 */
public record Listing(
    String name,
    String type,
    long created,
    long partitions
) {
}
