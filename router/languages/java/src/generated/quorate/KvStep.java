// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * One of several kinds.
 *
 * @param put  Null if absent.
 *
 * @param remove  Null if absent.
 *
 * @param get  Null if absent.
 */
public record KvStep<K, V>(
    Put<K, V> put,
    Remove<K> remove,
    Get<K> get
) {
    /**
     * One that is a <code>put</code>.
     */
    public static <K, V> KvStep<K, V> put(Put<K, V> put) {
        return new KvStep<K, V>(put, null, null);
    }

    /**
     * One that is a <code>remove</code>.
     */
    public static <K, V> KvStep<K, V> remove(Remove<K> remove) {
        return new KvStep<K, V>(null, remove, null);
    }

    /**
     * One that is a <code>get</code>.
     */
    public static <K, V> KvStep<K, V> get(Get<K> get) {
        return new KvStep<K, V>(null, null, get);
    }
}
