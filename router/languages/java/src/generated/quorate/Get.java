// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A step that reads one entry, or a range of entries. With <code>key</code>, the result is a
 * <code>KvEntry</code> or nothing. With a range or a prefix, the result is a <code>KvPage</code> with
 * the first <code>limit</code> entries. The step sees the changes of earlier steps.
 *
 * @param key  Null if absent.
 *
 * @param start  Null if absent.
 *
 * @param end  Null if absent.
 *
 * @param prefix  Null if absent.
 *
 * @param limit  Null if absent.
 */
public record Get<K>(
    K key,
    K start,
    K end,
    K prefix,
    Long limit
) {
    /**
     * Makes one. The options give its other components.
     *
     * @param options <code>key</code> (K), <code>start</code> (K), <code>end</code> (K),
     * <code>prefix</code> (K), <code>limit</code> (Long)
     */
    public static <K> Get<K> of(Option... options) {
        var given = new Options("Get", options);
        return given.allTaken(new Get<K>(
            given.take("key", null),
            given.take("start", null),
            given.take("end", null),
            given.take("prefix", null),
            given.take("limit", Codec.INT)));
    }
}
