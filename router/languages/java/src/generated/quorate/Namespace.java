// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A namespace in the list of <code>namespaces</code>.
 *
 * @param name The namespace's name; empty for the default namespace.
 *
 * @param primitives The number of primitives in the namespace.
 */
public record Namespace(
    String name,
    long primitives
) {
}
