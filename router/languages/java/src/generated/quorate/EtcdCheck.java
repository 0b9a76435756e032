// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A condition of a transaction: <code>target</code> (<code>EtcdTarget</code>) of the entry is related
 * (<code>EtcdRelation</code>) to <code>number</code> or, for VALUE, to <code>value</code>. A missing
 * entry has 0 everywhere, and fails each check of its value. With <code>rangeEnd</code> all entries
 * of the range must hold.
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
