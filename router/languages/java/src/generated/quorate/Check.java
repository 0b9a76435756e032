// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A condition of a transaction about the entry of <code>key</code>: <code>Check("mode",
 * revision=7)</code>.
 *
 * <p>Give at least one condition besides <code>key</code>; all given conditions have to hold.
 * <code>relation</code> says how the entry's own numbers relate to the given ones: <code>=</code>,
 * <code>!=</code>, <code>&lt;</code> or <code>&gt;</code>. So <code>Check("mode", changes=5,
 * relation="&lt;")</code> holds if the entry was set less than five times. If there is no entry, its
 * numbers are 0.
 *
 * @param exists Whether the entry must exist (true) or must not exist (false). Null if absent.
 *
 * @param value The value to compare with the entry's value. Only the relations <code>=</code> and
 * <code>!=</code> are allowed. The order of the keys in a dict does not matter. Null if absent.
 *
 * @param revision The revision of the entry's last change, as <code>entry</code> and <code>put</code>
 * return it. Null if absent.
 *
 * @param created The revision at which the entry was created. Null if absent.
 *
 * @param changes How often the entry was set since it was created. Null if absent.
 *
 * @param lease The entry's lease, or 0 for an entry without a lease. Null if absent.
 *
 * @param relation  Null if absent.
 */
public record Check<K, V>(
    K key,
    Boolean exists,
    V value,
    Long revision,
    Long created,
    Long changes,
    Long lease,
    String relation
) {
    /**
     * Makes one. The options give its other components.
     *
     * @param options <code>exists</code> (Boolean), <code>value</code> (V), <code>revision</code> (Long),
     * <code>created</code> (Long), <code>changes</code> (Long), <code>lease</code> (Long),
     * <code>relation</code> (String)
     */
    public static <K, V> Check<K, V> of(K key, Option... options) {
        var given = new Options("Check", options);
        return given.allTaken(new Check<K, V>(
            key,
            given.take("exists", Codec.BOOL),
            given.take("value", null),
            given.take("revision", Codec.INT),
            given.take("created", Codec.INT),
            given.take("changes", Codec.INT),
            given.take("lease", Codec.INT),
            given.take("relation", Codec.STR)));
    }
}
