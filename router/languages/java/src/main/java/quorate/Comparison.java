package quorate;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * A value that a request looks for.
 *
 * <p>The service compares values by their bytes. But one value of a Java type may be stored in many forms:
 * another program may have left out a field, added one, or written a set in another order. So a call that
 * misses its value reads the candidates, and tries again with the bytes of one that decodes to the same
 * value. A transaction cannot be tried twice, so it reads them first.
 *
 * @param path leads to the value's field in the request
 * @param key the key whose values are the candidates; null if the primitive has no keys
 * @param update the value that replaces the one found; null if there is none
 * @param revision unless it is 0, the call looks for this revision instead, and {@code expected} replaces it
 * @param isFirst whether the candidates are read before the request is sent
 */
record Comparison(
    Request.Target target, Reader reader, byte[] key, Codec<?> codec, byte[] expected, List<Place> path,
    Update update, long revision, boolean isFirst
) {
    /** A value to store, and its field number in the message that has the expected value. */
    record Update(int number, byte[] value) {}

    /** A stored form of the value, and the update's value with that form's unknown fields, or null. */
    record Match(byte[] form, byte[] updated) {}

    /** The method that returns the candidates, and the field number of its read level. */
    record Reader(String path, int level, boolean lists) {}

    /**
     * One occurrence of a field in a message: its number, and its index among the fields with that number.
     */
    record Place(int number, int index) {}

    private static final int READER_KEY = 2, ENTRY_VALUE = 1, ENTRY_REVISION = 2;
    private static final Pattern DATE = Pattern.compile("\\d{4}-\\d\\d-\\d\\dT");

    /** Returns this comparison with its path adjusted to the transaction's step at this index. */
    Comparison inStep(int index) {
        var outer = Stream.of(new Place(Wire.STEPS, index), new Place(Wire.CALL_REQUEST, 0));
        var whole = Stream.concat(outer, path.stream()).toList();
        return new Comparison(target, reader, key, codec, expected, whole, update, revision, true);
    }

    /** Returns the request with this form of the value. */
    byte[] replace(byte[] request, Match match) {
        request = replace(request, path, match.form);
        if (update == null) return request;
        var beside = new ArrayList<>(path);
        beside.set(path.size() - 1, new Place(update.number, 0));
        return replace(request, beside, match.updated);
    }

    private static byte[] replace(byte[] message, List<Place> path, byte[] form) {
        if (path.isEmpty()) return form;
        var fields = Fields.parse(message, null);
        var rest = path.subList(1, path.size());
        fields.change(path.get(0).number, path.get(0).index, inner -> replace(inner, rest, form));
        return fields.bytes();
    }

    /**
     * Searches for a stored form of the value that was not tried yet. The future gets null if there is none.
     * Cancelling it ends the search.
     */
    CompletableFuture<Match> find(Set<ByteBuffer> tried) {
        var chores = target.link().threads.chores;
        var result = new CompletableFuture<Match>();
        CompletableFuture.supplyAsync(() -> normalize(codec, expected), chores).thenCompose(wanted -> {
            if (wanted == null) return CompletableFuture.completedFuture(null);
            var request = new Request(target, reader.path, Request.Mode.READ);
            request.fields.putPresent(READER_KEY, Codec.BYTES, key)
                .put(reader.level, Wire.ofReadLevel(), ReadLevel.LINEARIZABLE);
            var candidates = new Cursor<>(request, in -> in.one(Wire.RESULT, Codec.BYTES));
            result.whenComplete((form, error) -> candidates.close());
            return new ListenerLoop<>(candidates, chores, stored -> {
                if (revision != 0) {
                    result.complete(withUnknownFields(Fields.parse(stored, null)));
                    return;
                }
                boolean isNew = !Arrays.equals(stored, expected) && !tried.contains(ByteBuffer.wrap(stored));
                if (!isNew || !Arrays.equals(normalize(codec, stored), wanted)) return;
                byte[] updated = update == null ? null : UnknownFields.keep(codec, stored, update.value);
                result.complete(new Match(stored, updated));
            }).start();
        }).whenComplete((none, error) -> {
            if (error == null) result.complete(null);
            else result.completeExceptionally(error.getCause());
        });
        return result;
    }

    /** Returns null if the call will change nothing, or if it repairs a value of another type. */
    private Match withUnknownFields(Fields entry) {
        byte[] stored = entry.one(ENTRY_VALUE, Codec.BYTES);
        if (entry.one(ENTRY_REVISION, Codec.INT) != revision || normalize(codec, stored) == null) return null;
        return new Match(UnknownFields.keep(codec, stored, expected), null);
    }

    static boolean hasOneForm(Object value) {
        if (value instanceof String text) return !DATE.matcher(text).lookingAt(); // It may be a tagged date.
        return value == null || value instanceof Long || value instanceof Integer
            || value instanceof Boolean || value instanceof byte[];
    }

    /**
     * Returns canonical bytes, which are equal for all forms of a value. Returns null if the value has only
     * one form, or does not fit the type.
     */
    private static <T> byte[] normalize(Codec<T> codec, byte[] data) {
        try {
            T value = codec.decode(data);
            return hasOneForm(value) ? null : Cbor.normalize((byte[]) codec.write().apply(value));
        } catch (UnreadableException | InvalidArgumentException other) {
            return null;
        }
    }
}
