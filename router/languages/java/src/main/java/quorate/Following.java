package quorate;

import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Base64;
import java.util.function.Function;

/**
 * A log's {@code tail} or {@code consume}, which continues after the last entry when its stream breaks.
 *
 * <p>A new stream knows nothing of the previous one. So the cursor itself checks that the log is still the
 * same, and that no entries are missing. Indexes show neither: they have gaps, and continue after a deletion.
 */
final class Following<T> extends Cursor<T> {
    /** What a gRPC call requests, in this order. DISTANCE is skipped unless entries may be missing. */
    private enum Phase { BOUNDS, IDENTITY, DISTANCE, ENTRIES }

    private static final long UNKNOWN = -1;
    /** A position begins with its format, the cluster's id, and the log's slot and revision of creation. */
    private static final int CLUSTER_END = 1 + 16, PRIMITIVE_END = CLUSTER_END + 2 + Long.BYTES;

    /** The number of the request's field {@code from}. */
    private final int fromField;
    private final boolean isConsumer;
    private Phase phase = Phase.BOUNDS;
    /** The prefix that all positions of this log share; null until the log exists. */
    private byte[] identity;
    /** Whether the stream has broken, and no new entry has come since. */
    private boolean isResuming;
    /** The next index for the program, and the log's first index. */
    private long expected = UNKNOWN, first;
    /** The number of removed entries from {@code expected} to before {@code first}. */
    private long missed;
    /** The index and the revision of an entry that had already arrived when the last checks began. */
    private long checkedIndex = UNKNOWN, checkedRevision = UNKNOWN;

    Following(Request request, Function<Fields, T> read, int fromField) {
        super(request, read);
        this.fromField = fromField;
        isConsumer = request.mode == Request.Mode.PULL;
    }

    @Override
    Request nextRequest() {
        var next = switch (phase) {
            case BOUNDS -> request.ofSameTarget(Wire.LOG_INFO)
                .put(Wire.INFO_READ, Wire.ofReadLevel(), ReadLevel.LINEARIZABLE, "read");
            case IDENTITY -> request.ofSameTarget(Wire.LOG_POSITION);
            case DISTANCE -> request.ofSameTarget(Wire.LOG_DISTANCE)
                .put(Wire.DISTANCE_START, Codec.INT, expected, "start")
                .put(Wire.DISTANCE_END, Codec.INT, first, "end");
            case ENTRIES -> {
                if (!isConsumer && expected != UNKNOWN) {
                    request.fields.remove(fromField);
                    request.fields.put(fromField, Codec.INT, expected);
                }
                yield request;
            }
        };
        return next.turn(Order.Turn.READ_AND_WAIT);
    }

    @Override
    boolean continuesAfter(QuorateException error) {
        if (error == null && phase == Phase.ENTRIES) return false;
        if (error == null || lacksDistance(error) && isConsumer) {
            phase = switch (phase) {
                case BOUNDS -> Phase.IDENTITY;
                case IDENTITY -> missed > 0 ? Phase.DISTANCE : Phase.ENTRIES;
                case DISTANCE, ENTRIES -> Phase.ENTRIES;
            };
            return true;
        }
        // A consumer restarts at its saved position. Entries that were removed there do not count as missed
        // if the program has already received them.
        boolean hasMissedNone =
            isResuming && isConsumer && error instanceof EntriesMissedException && error.index <= expected;
        if (!hasMissedNone && !isOutage(error)) return false;
        checkAgain();
        return true;
    }

    /** A service of release 1.3 lacks the method, and knows no gaps. So the indexes give the distance. */
    private boolean lacksDistance(QuorateException error) {
        return phase == Phase.DISTANCE && error instanceof InvalidArgumentException;
    }

    @Override
    QuorateException translateError(QuorateException error) {
        return lacksDistance(error) ? missedError() : error;
    }

    private void checkAgain() {
        phase = Phase.BOUNDS;
        isResuming = expected != UNKNOWN;
    }

    @Override
    boolean hasItem(Fields response) {
        switch (phase) {
            case BOUNDS -> takeBounds(response.one(Wire.RESULT, Codec.FIELDS));
            case IDENTITY -> checkIdentity(response.optional(Wire.RESULT, Codec.STR));
            case DISTANCE -> {
                missed = response.one(Wire.RESULT, Codec.INT);
                // A consumer's stream reports missed entries itself, and moves the saved position past them.
                if (missed > 0 && !isConsumer) throw missedError();
            }
            case ENTRIES -> {
                return identity != null && !isResuming || isNext(response.one(Wire.RESULT, Codec.FIELDS));
            }
        }
        return false;
    }

    private void takeBounds(Fields info) {
        first = info.one(Wire.INFO_FIRST, Codec.INT);
        // If the service chose the start, a second stream could not begin at the same entry.
        if (!isConsumer && request.fields.raw(fromField) == null && expected == UNKNOWN) {
            expected = info.one(Wire.INFO_NEXT, Codec.INT);
        }
        missed = expected == UNKNOWN ? 0 : Math.max(0, first - expected);
    }

    private void checkIdentity(String position) {
        byte[] found = position == null ? null
            : Arrays.copyOf(Base64.getUrlDecoder().decode(position), PRIMITIVE_END);
        if (identity == null && checkedRevision != UNKNOWN) {
            if (found == null || ByteBuffer.wrap(found).getLong(PRIMITIVE_END - Long.BYTES) > checkedRevision) {
                throw deletedError();
            }
        } else if (identity != null && !Arrays.equals(found, identity)) {
            if (found == null || Arrays.equals(found, 0, CLUSTER_END, identity, 0, CLUSTER_END)) {
                throw deletedError();
            }
            if (!isConsumer) {
                throw new CompactedException("the cluster was restored from a backup, or recovered: entries"
                    + " that were read may be lost; read the log anew", Retry.NEVER);
            }
            // The consumer resumes at the position in the backup.
            expected = UNKNOWN;
            missed = 0;
            isResuming = false;
            inProgress.clear();
        }
        identity = found;
    }

    /** Whether the program gets this entry, with which a stream begins or repeats delivered ones. */
    private boolean isNext(Fields entry) {
        long index = entry.one(Wire.ENTRY_INDEX, Codec.INT);
        long revision = entry.one(Wire.ENTRY_REVISION, Codec.INT);
        if (index < expected) {
            mustAsk = isConsumer;
            return false;
        }
        // The log may have been created, replaced or trimmed between the checks and the start of the stream.
        if (index != checkedIndex || revision != checkedRevision) {
            checkedIndex = index;
            checkedRevision = revision;
            if (!isConsumer && expected == UNKNOWN) expected = index;
            checkAgain();
            endCall(false);
            return false;
        }
        if (index > expected && missed > 0) throw missedError();
        isResuming = false;
        return true;
    }

    @Override
    void onDelivered(Fields response) {
        expected = response.one(Wire.RESULT, Codec.FIELDS).one(Wire.ENTRY_INDEX, Codec.INT) + 1;
        missed = 0;
        mustAsk = isConsumer;
        if (isConsumer) inProgress.put(Thread.currentThread().threadId(), expected - 1);
    }

    private static QuorateException deletedError() {
        return new DeletedException("the log was deleted while it was read", Retry.NEVER);
    }

    private QuorateException missedError() {
        var text = missed + " entries of the log were removed before they were read";
        var error = new EntriesMissedException(text, Retry.SAFE);
        error.index = first;
        return error;
    }
}
