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
    private final int fromField;
    private final boolean isConsumer;
    /** Whether the current gRPC call requests the log's bounds. */
    private boolean needsBounds;
    /** Whether the stream has broken, and no new entry has come since. */
    private boolean isResuming;
    /** The next index for the program, the revision of the entry before it, and the log's first index. */
    private long expected = UNKNOWN, revision = UNKNOWN, first;

    Following(Request request, Function<Fields, T> read, int fromField) {
        super(request, read);
        this.fromField = fromField;
        isConsumer = request.mode == Request.Mode.PULL;
        // If the service chose the start, a second stream could not begin at the same entry.
        needsBounds = !isConsumer && request.fields.raw(fromField) == null;
    }

    @Override
    Request nextRequest() {
        if (needsBounds) {
            var info = request.ofSameTarget(Wire.LOG_INFO).turn(Order.Turn.READ_AND_WAIT);
            info.fields.put(Wire.INFO_READ, Wire.ofReadLevel(), ReadLevel.LINEARIZABLE);
            return info;
        }
        if (!isConsumer && expected != UNKNOWN) {
            request.fields.remove(fromField);
            request.fields.put(fromField, Codec.INT, revision == UNKNOWN ? expected : expected - 1);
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
        long entryRevision = result.one(Wire.ENTRY_REVISION, Codec.INT);
        if (index < expected) {
            if (index == expected - 1 ? entryRevision != revision : entryRevision > revision) {
                throw replacedError();
            }
            mustAsk = isConsumer;
            return false;
        }
        // A consumer also skips entries if the program has saved a later position.
        if (index > expected && (!isConsumer || first > expected)) throw missedError(index);
        isResuming = false;
        return true;
    }

    private void checkBounds(Fields info) {
        long next = info.one(Wire.INFO_NEXT, Codec.INT);
        first = info.one(Wire.INFO_FIRST, Codec.INT);
        if (expected == UNKNOWN) expected = next;
        else if (next < expected) throw replacedError();
        // A consumer's stream reports such a gap itself.
        else if (first > expected && !isConsumer) throw missedError(first);
    }

    @Override
    void onDelivered(Fields response) {
        var entry = response.one(Wire.RESULT, Codec.FIELDS);
        expected = entry.one(Wire.ENTRY_INDEX, Codec.INT) + 1;
        revision = entry.one(Wire.ENTRY_REVISION, Codec.INT);
        mustAsk = isConsumer;
        if (isConsumer) inProgress.put(Thread.currentThread().threadId(), expected - 1);
    }

    private static QuorateException replacedError() {
        var text = "the log was deleted or restored from a backup while its stream was broken";
        return new DeletedException(text, Retry.NEVER);
    }

    private QuorateException missedError(long firstRemaining) {
        var text = (firstRemaining - expected) + " entries of the log were removed before they were read";
        var error = new EntriesMissedException(text, Retry.SAFE);
        error.index = firstRemaining;
        return error;
    }
}
