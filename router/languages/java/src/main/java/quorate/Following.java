package quorate;

import java.util.function.Function;

/**
 * A log's {@code tail} or {@code consume}, which continues after the last entry when its stream breaks.
 *
 * <p>A new stream knows nothing of the previous one. So the cursor itself checks that no entries are missing,
 * and that the log is still the same: by its bounds, and by the revisions of entries that come again.
 */
final class Following<T> extends Cursor<T> {
    private static final long UNKNOWN = -1;

    /** The number of the request's field {@code from}. */
    private final int from;
    private final boolean isConsumer;
    /** Whether the current gRPC call requests the log's bounds. */
    private boolean needsBounds;
    /** Whether the stream has broken, and no new entry has come since. */
    private boolean isResuming;
    /** The next index for the program, the revision of the entry before it, and the log's first index. */
    private long expected = UNKNOWN, revision = UNKNOWN, first;

    Following(Request request, Function<Fields, T> read, int from) {
        super(request, read);
        this.from = from;
        isConsumer = request.mode == Request.Mode.PULL;
        // If the service chose the start, a second stream could not begin at the same entry.
        needsBounds = !isConsumer && request.fields.raw(from) == null;
    }

    @Override
    Request nextRequest() {
        if (needsBounds) {
            var info = request.ofSameTarget(Wire.LOG_INFO).turn(Order.Turn.READ_AND_WAIT);
            info.fields.put(Wire.INFO_READ, Wire.ofReadLevel(), ReadLevel.LINEARIZABLE);
            return info;
        }
        if (!isConsumer && expected != UNKNOWN) {
            request.fields.remove(from);
            request.fields.put(from, Codec.INT, revision == UNKNOWN ? expected : expected - 1);
        }
        return request;
    }

    @Override
    boolean continuesAfter(QuorateException error) {
        if (error == null) {
            boolean hasBounds = needsBounds;
            needsBounds = false;
            return hasBounds;
        }
        // A consumer restarts at its saved position. Entries that were removed there do not count as missed
        // if the program has already received them.
        boolean hasMissedNone =
            isResuming && isConsumer && error instanceof EntriesMissedException && error.index <= expected;
        if (!hasMissedNone && !isOutage(error)) return false;
        if (expected != UNKNOWN) needsBounds = isResuming = true;
        return true;
    }

    @Override
    boolean hasItem(Fields response) {
        if (!needsBounds && !isResuming) return true;
        var result = response.one(Wire.RESULT, Codec.FIELDS);
        if (needsBounds) {
            checkBounds(result);
            return false;
        }
        long index = result.one(Wire.ENTRY_INDEX, Codec.INT);
        long written = result.one(Wire.ENTRY_REVISION, Codec.INT);
        if (index < expected) {
            if (index == expected - 1 ? written != revision : written > revision) throw replaced();
            mustAsk = isConsumer;
            return false;
        }
        // A consumer also skips entries if the program has saved a later position.
        if (index > expected && (!isConsumer || first > expected)) throw missed(index);
        isResuming = false;
        return true;
    }

    private void checkBounds(Fields info) {
        long next = info.one(Wire.INFO_NEXT, Codec.INT);
        first = info.one(Wire.INFO_FIRST, Codec.INT);
        if (expected == UNKNOWN) expected = next;
        else if (next < expected) throw replaced();
        else if (first > expected && !isConsumer) throw missed(first); // A consumer's stream reports the gap.
    }

    @Override
    void delivered(Fields response) {
        var entry = response.one(Wire.RESULT, Codec.FIELDS);
        expected = entry.one(Wire.ENTRY_INDEX, Codec.INT) + 1;
        revision = entry.one(Wire.ENTRY_REVISION, Codec.INT);
        mustAsk = isConsumer;
        if (isConsumer) inWork.put(Thread.currentThread().getId(), expected - 1);
    }

    private static QuorateException replaced() {
        var text = "the log was deleted or restored from a backup while its stream was broken";
        return new DeletedException(text, Retry.NEVER);
    }

    private QuorateException missed(long left) {
        var text = (left - expected) + " entries of the log were removed before they were read";
        var error = new EntriesMissedException(text, Retry.SAFE);
        error.index = left;
        return error;
    }
}
