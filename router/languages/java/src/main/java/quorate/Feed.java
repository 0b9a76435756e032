package quorate;

import io.grpc.ClientCall;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/**
 * One gRPC call of a cursor. The loop fills its queue. A feed must not refer to its cursor, or the Cleaner
 * would never close a forgotten cursor.
 */
final class Feed implements Order.Entrant {
    /** A response, or else the call's end with its error, if any. */
    record Arrival(Fields response, QuorateException error) {}

    private static final int WINDOW = 32;
    final BlockingQueue<Arrival> arrivals = new LinkedBlockingQueue<>();
    /** Runs on the loop after each arrival. */
    volatile Runnable wake;
    private final Request request;
    private final Link link;
    private final long thread;
    private Attachment attachment;
    private ClientCall<byte[], byte[]> call;
    private boolean hasResponse;
    Endpoints.Connection carrier;
    boolean isOver;

    Feed(Request request, long thread, Runnable wake) {
        this.thread = thread;
        this.request = request;
        this.wake = wake;
        link = request.link;
    }

    @Override
    public Request request() { return request; }

    @Override
    public long thread() { return thread; }

    @Override
    public void begin() { link.submit(this); }

    void open(Attachment owner, Endpoints.Connection connection) {
        carrier = connection;
        attachment = owner;
        owner.feeds.add(this);
        call = owner.openStream(carrier, request.path, WINDOW, this::onResponse, error -> {
            if (!hasResponse && !isOver) owner.carriers.report(carrier, error);
            // The next attachment reads the token's file again.
            boolean isRevoked = error instanceof UnauthenticatedException;
            if (isRevoked || Attachment.isUnknownSession(error)) owner.onRefused(error);
            end(isRevoked ? Streams.unavailable(carrier, "the session's token is no longer valid") : error);
        });
        call.sendMessage(request.bytes(owner.id));
        if (request.mode != Request.Mode.PULL) call.halfClose();
    }

    private void onResponse(Fields response) {
        if (!hasResponse) attachment.carriers.report(carrier, null);
        hasResponse = true;
        arrive(new Arrival(response, null));
    }

    void end(QuorateException error) {
        arrive(new Arrival(null, error));
        isOver = true;
        if (attachment == null) link.waitingFeeds.remove(this);
        else attachment.onFeedEnded(this);
    }

    private void arrive(Arrival arrival) {
        if (isOver) return;
        arrivals.add(arrival);
        wake.run();
    }

    // Any thread may call the following methods.

    /** Asks gRPC for one more response, after the reader has taken one from the queue. */
    void makeRoom() { runOnLoop(() -> call.request(1)); }

    /** Requests the next item from a method that sends items only on demand. */
    void ask(byte[] message) { runOnLoop(() -> call.sendMessage(message)); }

    void cancel() {
        runOnLoop(() -> {
            end(null);
            if (call != null) call.cancel("closed", null);
        });
    }

    private void runOnLoop(Runnable action) {
        link.loop.execute(() -> {
            if (!isOver) action.run();
        });
    }
}
