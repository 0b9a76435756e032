package quorate;

import io.grpc.ClientCall;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The stream that carries an attachment's calls, and its back-pressure. Runs on the loop. */
final class Batch {
    static final int MESSAGE_BYTES = 2 << 20;
    private static final int IN_FLIGHT_BYTES = 32 << 20, WAITING_BYTES = 20 << 20;
    /**
     * The limit on unsent bytes. gRPC buffers them in direct memory, of which a process may have only 10 MB.
     */
    private static final int UNSENT_BYTES = 2 << 20;
    /**
     * How long back-pressure holds calls back while no call in flight is answered. After that, the client
     * rejects them. It is longer than a failover.
     */
    private static final long STALL_MICROS = 5_000_000;

    private final Session session;
    private final long apiVersion;
    /** The calls that have no result yet, or that a leaving node has handed back, in the order of sending. */
    private final Map<Long, Call> sent = new LinkedHashMap<>();
    private final ClientCall<byte[], byte[]> batch;
    private long lastId, weight, waitingWeight, unsent;
    /** The time since a call that counts in {@code weight} was answered, or since {@code weight} was low. */
    private long stallMicros;
    private boolean isHalfClosed;

    Batch(Session session, ClientCall<byte[], byte[]> batch, long apiVersion) {
        this.session = session;
        this.batch = batch;
        this.apiVersion = apiVersion;
    }

    /**
     * Measures how long the calls in flight have gone unanswered. It counts ticks instead of reading the
     * clock, so that a pause of the program does not count as a stall.
     */
    void tick(long period) {
        stallMicros = weight > IN_FLIGHT_BYTES / 2 ? stallMicros + period : 0;
        if (stallMicros > STALL_MICROS) session.link.flushSoon();
    }

    /** Sends one message with calls from the queue, if there is room. Returns whether it did. */
    boolean send(Set<Call> queue) {
        if (batch.isReady()) unsent = 0;
        var message = new Fields();
        int size = 0;
        for (var calls = queue.iterator(); calls.hasNext(); calls.remove()) {
            var call = calls.next();
            if (call.request.needs.apiVersion() > apiVersion) {
                call.finish(call.request.needs.unmetError());
                continue;
            }
            if (call.waits() && waitingWeight > WAITING_BYTES) {
                var text = "too many calls wait to take, acquire or see a change";
                call.finish(new OverloadedException(text, Retry.SAFE));
                continue;
            }
            boolean isHeldBack = weight > IN_FLIGHT_BYTES && call.request.session == null;
            if (isHeldBack && stallMicros > STALL_MICROS) {
                var text = "too many calls wait for the cluster, which answers none of them; give calls a "
                    + "timeout, or make fewer at once";
                call.finish(new OverloadedException(text, Retry.SAFE));
                continue;
            }
            if (isHeldBack || size + call.weight() > MESSAGE_BYTES || unsent > UNSENT_BYTES) break;
            size += call.weight();
            unsent += call.bytes().length;
            if (call.waits()) waitingWeight += call.weight();
            else weight += call.weight();
            call.session = session;
            call.batch = this;
            sent.put(call.id = ++lastId, call);
            message.put(Wire.BATCH_REQUEST_CALLS, Codec.FIELDS,
                call(call.request.path, call.bytes()).put(Wire.CALL_ID, Codec.INT, call.id));
        }
        if (size > 0) batch.sendMessage(message.bytes());
        return size > 0;
    }

    static Fields call(String path, byte[] request) {
        return new Fields().put(Wire.CALL_METHOD, Codec.STR, path)
            .put(Wire.CALL_REQUEST, Codec.BYTES, request);
    }

    void giveUp(long callId) {
        if (isHalfClosed) return; // The node withdraws all waiting calls anyway.
        var call = new Fields().put(Wire.CALL_ID, Codec.INT, callId);
        batch.sendMessage(new Fields().put(Wire.BATCH_REQUEST_CALLS, Codec.FIELDS, call).bytes());
    }

    /** Tells the node that no more calls come. It answers the rest, and ends the stream. */
    void halfClose() {
        isHalfClosed = true;
        batch.halfClose();
    }

    void onResults(Fields in) {
        for (var result : in.list(Wire.BATCH_RESPONSE_RESULTS, Codec.FIELDS)) {
            long id = result.one(Wire.RESULT_ID, Codec.INT);
            boolean isReturned = result.one(Wire.RESULT_REPEAT, Codec.BOOL);
            var call = isReturned ? sent.get(id) : sent.remove(id);
            if (call == null) continue;
            if (call.waits()) waitingWeight -= call.weight();
            else weight -= call.weight();
            if (isReturned) {
                call.onHandedBack();
                continue;
            }
            var error = result.optional(Wire.RESULT_ERROR, Codec.ERROR);
            if (!call.waits() && !(error instanceof CancelledException)) stallMicros = 0;
            call.onResult(result.one(Wire.RESULT_RESPONSE, Codec.BYTES), error);
        }
        session.link.flushSoon();
    }

    /** Forgets the open calls, so that late results are ignored, and returns them. */
    Collection<Call> abandon() {
        var open = List.copyOf(sent.values());
        sent.clear();
        return open;
    }
}
