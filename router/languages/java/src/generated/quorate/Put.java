// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A step that sets the entry of <code>key</code>. With <code>lease</code>, the entry is removed when
 * that lease ends. The step's result is nothing.
 *
 * @param lease  Null if absent.
 */
public record Put<K, V>(
    K key,
    V value,
    Long lease
) {
    /**
     * Makes one. The options give its other components.
     *
     * @param options <code>lease</code> (Long)
     */
    public static <K, V> Put<K, V> of(K key, V value, Option... options) {
        var given = new Options("Put", options);
        return given.allTaken(new Put<K, V>(
            key,
            value,
            given.take("lease", Codec.INT)));
    }
}
