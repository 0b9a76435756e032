// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The result of <code>addOnce</code>.
 *
 * @param isNew Whether this call counted the member.
 *
 * @param count The entry's integer value after the call.
 */
public record Added(
    boolean isNew,
    long count
) {
}
