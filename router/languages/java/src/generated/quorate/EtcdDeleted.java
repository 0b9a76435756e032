// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;

/**
 * The result of a delete.
 *
 * @param deleted The number of entries that the delete has removed.
 *
 * @param entries The removed entries, if the step has <code>PREVIOUS</code>.
 */
public record EtcdDeleted(
    long deleted,
    List<EtcdEntry> entries
) {
}
