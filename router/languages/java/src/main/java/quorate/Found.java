package quorate;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.util.HashMap;
import java.util.LinkedHashMap;

/**
 * The map of entries that a call returns. Like the cluster, it compares byte arrays and integers by value.
 */
final class Found<K, V> extends LinkedHashMap<K, V> {
    private static final long serialVersionUID = 1;
    /** The arrays among its keys, by their contents. */
    private final HashMap<String, byte[]> arrays = new HashMap<>();

    /** Returns the key object that this map uses for an equal byte array or integer. */
    private Object canonicalKey(Object key) {
        if (key instanceof byte[] bytes) return arrays.getOrDefault(new String(bytes, ISO_8859_1), bytes);
        boolean isNarrow = key instanceof Integer || key instanceof Short || key instanceof Byte;
        return isNarrow && !super.containsKey(key) ? (Object) ((Number) key).longValue() : key;
    }

    @Override
    @SuppressWarnings("unchecked")
    public V put(K key, V value) {
        if (containsKey(key)) return super.put((K) canonicalKey(key), value);
        if (key instanceof byte[] bytes) arrays.put(new String(bytes, ISO_8859_1), bytes);
        return super.put(key, value);
    }

    @Override
    public V get(Object key) { return super.get(canonicalKey(key)); }

    @Override
    public V getOrDefault(Object key, V fallback) { return super.getOrDefault(canonicalKey(key), fallback); }

    @Override
    public boolean containsKey(Object key) { return super.containsKey(canonicalKey(key)); }

    @Override
    public V remove(Object key) { return super.remove(canonicalKey(key)); }
}
