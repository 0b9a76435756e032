package quorate;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.AbstractMap;
import java.util.Map;
import java.util.Set;
import java.util.function.BiFunction;
import java.util.function.Function;

/**
 * Encodes and decodes a protobuf field. Its raw value is a Long, a Double or bytes, or null if it is absent.
 *
 * @param unknownNames for a stored value, returns the names of its fields that the program's classes lack
 */
record Codec<T>(
    Function<T, Object> write, BiFunction<Object, Fields, T> read, Function<byte[], Set<String>> unknownNames
) {
    static final Codec<Long> INT = new Codec<>(it -> it, (it, in) -> it == null ? 0 : (Long) it);
    static final Codec<Boolean> BOOL = INT.as(it -> it ? 1L : 0L, it -> it != 0);
    static final Codec<byte[]> BYTES =
        new Codec<>(it -> it, (it, in) -> it == null ? new byte[0] : (byte[]) it);
    static final Codec<String> STR = BYTES.as(Codec::utf8, it -> new String(it, UTF_8));
    /** The length limit of a note. The cluster keeps even less of an error's text. */
    private static final int NOTE_CHARS = 1000;
    /** A text that is only for display. It is repaired and shortened, so that it cannot fail its call. */
    static final Codec<String> NOTE = new Codec<>(
        it -> (it == null ? "" : it.substring(0, Math.min(it.length(), NOTE_CHARS))).getBytes(UTF_8), null);
    static final Codec<Duration> SECONDS = new Codec<>(
        it -> it.equals(Quorate.FOREVER) ? Double.POSITIVE_INFINITY : it.getSeconds() + it.getNano() / 1e9,
        (it, in) -> duration(it == null ? 0 : (Double) it));
    /**
     * Writes a grant's id, or 0 if its session is over. The next session may reuse the id, but no grant has
     * 0.
     */
    static final Codec<Held> HELD = new Codec<>(it -> it.session.isOver ? 0 : it.number, null);
    static final Codec<Fields> FIELDS = message(Fields::addAll, in -> in);
    static final Codec<QuorateException> ERROR = message(null, QuorateException::of);

    Codec(Function<T, Object> write, BiFunction<Object, Fields, T> read) {
        this(write, read, it -> Set.of());
    }

    /** Reads a stored value, or throws UnreadableException. */
    T decode(byte[] data) { return new Fields().decode(in -> read.apply(data, in)); }

    /**
     * Encodes a text, and rejects half a surrogate pair. {@code getBytes} alone would turn that into a
     * question mark, and so into another name.
     */
    private static byte[] utf8(String text) {
        if (text.codePoints().anyMatch(it -> it >= 0xd800 && it <= 0xdfff)) {
            throw QuorateException.invalid("a text has half a surrogate pair: cut it at a code point");
        }
        return text.getBytes(UTF_8);
    }

    private static Duration duration(double seconds) {
        return seconds >= Long.MAX_VALUE
            ? Quorate.FOREVER : Duration.ofSeconds((long) seconds, Math.round(seconds % 1 * 1e9));
    }

    private <U> Codec<U> as(Function<U, T> from, Function<T, U> to) {
        return new Codec<>(from.andThen(write), read.andThen(to));
    }

    static <T> Codec<T> message(BiFunction<Fields, T, Fields> write, Function<Fields, T> read) {
        return new Codec<>(it -> write.apply(new Fields(), it).bytes(),
            (it, in) -> read.apply(in.inner(BYTES.read.apply(it, in))));
    }

    static <K, V> Map.Entry<K, V> pair(K key, V value) {
        return new AbstractMap.SimpleImmutableEntry<>(key, value);
    }
}
