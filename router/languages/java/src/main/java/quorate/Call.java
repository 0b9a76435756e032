package quorate;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** A call on the batch stream. Once it is started, only the link's loop changes it. */
final class Call implements Order.Entrant {
    private static final int OVERHEAD_BYTES = 2048;
    /** Ends with the error, or with null if there are responses. */
    final CompletableFuture<QuorateException> outcome = new CompletableFuture<>();
    /** Those of all parts. Read as one message, they have their lists joined. */
    final ByteArrayOutputStream responses = new ByteArrayOutputStream();
    final Request request;
    /** Whether it goes on when its caller gives up. */
    final boolean outlives;
    /** Whether a callback has made it. */
    final boolean isNested = Threads.isInCallback();
    private final long thread = Thread.currentThread().getId();
    private final Link link;
    private final List<Request.Part> parts;
    private final boolean isTransaction;
    private QuorateException givenUp;
    private int part;
    /** The request with stored forms in place of the values that it looks for; null if it has none. */
    private byte[] rewritten;
    private final Set<ByteBuffer> tried = new HashSet<>();
    Session session;
    /** 0 unless a part is under way. */
    long id;

    Call(Step<?> step) {
        request = step.request;
        parts = step.parts;
        link = request.link;
        isTransaction = request.path.equals(Quorate.TRANSACT);
        outlives = !isTransaction && !(request.ended.isEmpty() && request.limited.isEmpty());
    }

    byte[] bytes() { return rewritten == null ? parts.get(part).bytes() : rewritten; }

    int weight() { return bytes().length + OVERHEAD_BYTES; }

    /** Such calls are weighed apart, or they would hold back the call that wakes them. */
    boolean waits() { return request.waits && !isTransaction && request.session == null; }

    private static boolean isTooLarge(byte[] data) {
        return data.length + OVERHEAD_BYTES > Session.MESSAGE_BYTES;
    }

    private static QuorateException tooLarge() {
        return new TooLargeException("a request has at most 2 MiB", Retry.NEVER);
    }

    Call start() {
        if (parts.stream().anyMatch(one -> isTooLarge(one.bytes()))) {
            outcome.complete(tooLarge());
            return this;
        }
        request.ended.forEach(isTransaction ? Held::suspend : Held::end);
        request.limited.forEach(Held::limit);
        link.loop.execute(() -> link.order.enter(this));
        if (request.timeout != null) {
            link.unless(outcome, request.timeout, () -> giveUp(link.timedOut()));
        }
        return this;
    }

    @Override
    public Request request() { return request; }

    @Override
    public long thread() { return thread; }

    @Override
    public void begin() { prepare(0); }

    private void prepare(int at) {
        if (at == request.comparisons.size() || !request.comparisons.get(at).isFirst()) link.submit(this);
        else search(request.comparisons.get(at), form -> prepare(at + 1));
    }

    /** Puts a stored form of the value into the request. {@code then} gets it, or null if there is none. */
    private void search(Comparison sought, Consumer<byte[]> then) {
        var found = sought.find(Set.copyOf(tried));
        outcome.thenRun(() -> found.cancel(false));
        found.whenCompleteAsync((form, error) -> {
            if (outcome.isDone()) return;
            if (error == null) {
                if (form != null) rewritten = sought.replace(bytes(), form);
                if (isTooLarge(bytes())) finish(tooLarge());
                else then.accept(form);
            } else if (error instanceof QuorateException own) {
                if (own.retry == Retry.AMBIGUOUS) own.retry = Retry.SAFE; // Only the read was cut off.
                finish(own);
            } else {
                finish(new FailedException("cannot compare the values: " + error, Retry.SAFE).because(error));
            }
        }, link.loop);
    }

    private void retry(byte[] form) {
        if (form == null) {
            finish(null);
        } else {
            tried.add(ByteBuffer.wrap(form));
            link.submit(this);
        }
    }

    /** The outcome will be this reason, unless it is too late. */
    void giveUp(QuorateException reason) {
        link.loop.execute(() -> {
            if (outcome.isDone() || givenUp != null) return;
            if (!outlives) {
                givenUp = reason;
                if (id == 0) {
                    link.queueOf(this).remove(this);
                    finish(reason);
                    return;
                }
                session.giveUp(id);
            }
            if (request.mode == Request.Mode.TAKE) {
                link.unless(outcome, link.timeout, () -> conclude(unknown("it was not withdrawn in time")));
            } else {
                if (request.mode != Request.Mode.READ) reason.retry = Retry.AMBIGUOUS;
                conclude(reason);
            }
        });
    }

    void answered(byte[] response, QuorateException error) {
        id = 0;
        responses.writeBytes(response);
        if (error instanceof CancelledException && givenUp != null && !outcome.isDone()) {
            givenUp.retry = error.retry;
            finish(givenUp);
        } else if (error == null && givenUp == null && part + 1 < parts.size()) {
            part++;
            link.submit(this);
        } else if (error == null && givenUp == null && response.length == 0 // False is an absent field.
            && !request.comparisons.isEmpty() && !request.comparisons.get(0).isFirst()) {
            search(request.comparisons.get(0), this::retry);
        } else {
            finish(error);
        }
    }

    /** Its session ended while it was under way. */
    void cutOff(QuorateException why) {
        id = 0;
        if (request.isHarmless && givenUp == null) link.submit(this);
        else finish(unknown(why.getMessage()));
    }

    /** The session of its grants ended before it was sent. */
    void orphaned() {
        finish(request.isFalseIfLost ? null : new SessionLostException("the grant is lost", Retry.SAFE));
    }

    private QuorateException unknown(String why) {
        return new OutcomeUnknownException(request.path + " may have taken effect: " + why, Retry.AMBIGUOUS);
    }

    void finish(QuorateException error) {
        if (error != null && part > 0 && request.mode != Request.Mode.READ) {
            error.retry = Retry.AMBIGUOUS;
            if (error instanceof QueueFullException) error.index += parts.get(part).before();
        }
        if (isTransaction) request.ended.forEach(held -> held.resume(error));
        request.limited.keySet().forEach(Held::limited);
        if (!request.limited.isEmpty() && session != null) session.ping();
        conclude(error);
    }

    private void conclude(QuorateException error) {
        if (outcome.complete(error)) link.order.leave(this);
    }
}
