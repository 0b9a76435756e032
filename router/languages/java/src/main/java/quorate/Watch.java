package quorate;

import java.util.Optional;
import java.util.function.Function;

/**
 * The changes of a primitive, without a gap, from the moment at which it is returned. When its stream
 * breaks it goes on in a new one, or fails if it is still listing.
 */
public final class Watch<E> extends Cursor<E> {
    private final int told, asked;
    private final int[] starts;
    private volatile String position;

    /**
     * Takes the numbers of the position in responses and in the request, and of the fields that it replaces.
     */
    Watch(Request request, Function<Fields, E> read, int told, int asked, int... starts) {
        super(request, read);
        this.told = told;
        this.asked = asked;
        this.starts = starts;
        try {
            for (long deadline = Clock.deadline(request.timeout); !hasBegun && !isClosed; ) {
                if (!receive(deadline)) throw request.link.timedOut();
            }
        } catch (QuorateException error) {
            close();
            throw error;
        }
    }

    /** Where another watch can go on after the events that were returned: see {@link Option#position}. */
    public Optional<String> position() { return Optional.ofNullable(position); }

    @Override
    boolean hasItem(Fields response) { return response.raw(Wire.RESULT) != null; }

    @Override
    void passed(Fields response) {
        hasBegun = true;
        position = response.optional(told, Codec.STR);
    }

    /** If the watch's own position is refused, not the program's, the history that it followed is gone. */
    @Override
    QuorateException reported(QuorateException error) {
        if (!hasBegun || !(error instanceof BadPositionException)) return error;
        return new CompactedException("the watch cannot continue: " + error.getMessage(), error.retry);
    }

    @Override
    boolean continuesAfter(QuorateException error) {
        if (!isOutage(error)) return false;
        if (position == null) return !hasBegun;
        for (int number : starts) request.fields.remove(number);
        request.fields.put(asked, Codec.STR, position);
        return true;
    }
}
