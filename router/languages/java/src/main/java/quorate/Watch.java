package quorate;

import java.util.Optional;
import java.util.function.Function;

/**
 * The changes of a primitive, without a gap, from the moment at which it is returned. When its stream breaks
 * it continues in a new one, or fails if it is still listing the initial contents.
 */
public final class Watch<E> extends Cursor<E> {
    private final int responseField, requestField;
    private final int[] startFields;
    private volatile String position;

    /**
     * Starts the watch. The int arguments are field numbers: of the position in responses, of the position in
     * the request, and of the request's fields that a position replaces.
     */
    Watch(Request request, Function<Fields, E> read,
        int responseField, int requestField, int... startFields) {
        super(request, read);
        this.responseField = responseField;
        this.requestField = requestField;
        this.startFields = startFields;
        try {
            for (long deadline = Clock.deadline(request.timeout); !hasBegun && !isClosed; ) {
                if (!receive(deadline)) throw request.link.timedOut();
            }
        } catch (QuorateException error) {
            close();
            throw error;
        }
    }

    /**
     * The position at which another watch can continue after the events that were returned: see
     * {@link Option#position}.
     */
    public Optional<String> position() { return Optional.ofNullable(position); }

    @Override
    boolean hasItem(Fields response) { return response.raw(Wire.RESULT) != null; }

    @Override
    void onPassed(Fields response) {
        hasBegun = true;
        position = response.optional(responseField, Codec.STR);
    }

    /**
     * Reports a refused position as compaction if it came from the watch itself, not from the program: the
     * history that the watch followed is gone.
     */
    @Override
    QuorateException translateError(QuorateException error) {
        if (!hasBegun || !(error instanceof BadPositionException)) return error;
        return new CompactedException("the watch cannot continue: " + error.getMessage(), error.retry);
    }

    @Override
    boolean continuesAfter(QuorateException error) {
        if (!isOutage(error)) return false;
        if (position == null) return !hasBegun;
        for (int number : startFields) request.fields.remove(number);
        request.fields.put(requestField, Codec.STR, position);
        return true;
    }
}
