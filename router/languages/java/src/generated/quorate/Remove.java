// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A step that removes the entry of <code>key</code>, or all entries of a range or a prefix. Its
 * result says whether any entry was removed.
 *
 * @param key  Null if absent.
 *
 * @param start  Null if absent.
 *
 * @param end  Null if absent.
 *
 * @param prefix  Null if absent.
 */
public record Remove<K>(
    K key,
    K start,
    K end,
    K prefix
) {
    /**
     * Makes one. The options give its other components.
     *
     * @param options <code>key</code> (K), <code>start</code> (K), <code>end</code> (K),
     * <code>prefix</code> (K)
     */
    public static <K> Remove<K> of(Option... options) {
        var given = new Options("Remove", options);
        return given.allTaken(new Remove<K>(
            given.take("key", null),
            given.take("start", null),
            given.take("end", null),
            given.take("prefix", null)));
    }
}
