// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A namespace in the list of <code>namespaces</code>.
 *
 * @param name Empty for the default namespace.
 *
 * @param primitives How many primitives it has.
 */
public record Namespace(
    String name,
    long primitives
) {
}
