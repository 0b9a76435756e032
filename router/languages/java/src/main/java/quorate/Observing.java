package quorate;

import java.util.Arrays;
import java.util.function.Function;

/** An election's {@code observe}, which starts again when its stream breaks. */
final class Observing<T> extends Cursor<T> {
    private byte[] last;
    /** Whether the next response may be a repeat: a new stream begins with the current leadership. */
    private boolean mayRepeat;

    Observing(Request request, Function<Fields, T> read) { super(request, read); }

    @Override
    boolean continuesAfter(QuorateException error) {
        mayRepeat = true;
        return isOutage(error);
    }

    @Override
    boolean hasItem(Fields response) {
        boolean isRepeated = mayRepeat && Arrays.equals(last, response.one(Wire.RESULT, Codec.BYTES));
        mayRepeat = false;
        return !isRepeated;
    }

    @Override
    void onDelivered(Fields response) { last = response.one(Wire.RESULT, Codec.BYTES); }
}
