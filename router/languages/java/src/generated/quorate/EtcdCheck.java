// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A condition of a transaction. It compares one field of an entry with <code>number</code>, or with
 * <code>value</code> if the field is VALUE. <code>target</code> (<code>EtcdTarget</code>) selects the
 * field, and <code>relation</code> (<code>EtcdRelation</code>) the comparison. A missing entry has 0
 * in all its numbers, and fails every check of its value. With <code>rangeEnd</code>, the check must
 * hold for all entries of the range.
 *
 * @param target 0: the version, 1: the creating revision, 2: the revision, 3: value, 4: lease.
 *
 * @param relation 0: equal, 1: greater, 2: less, 3: not equal.
 */
public record EtcdCheck(
    byte[] key,
    long target,
    long relation,
    long number,
    byte[] value,
    byte[] rangeEnd
) {
}
