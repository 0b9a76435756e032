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
    /** Completes with the call's error, or with null if it succeeds. */
    final CompletableFuture<QuorateException> outcome = new CompletableFuture<>();
    /** The concatenated responses of all parts. Parsing them as one message joins their lists. */
    final ByteArrayOutputStream responses = new ByteArrayOutputStream();
    final Request request;
    /** Whether the call continues when its caller gives up. */
    final boolean outlives;
    /** Whether the call was made from a callback. */
    final boolean isNested = Threads.isInCallback();
    private final long thread = Thread.currentThread().threadId();
    private final Link link;
    private final List<Request.Part> parts;
    private final boolean isTransaction;
    private QuorateException giveUpReason;
    private int part;
    /** The request with stored forms in place of the values that it looks for; null if it has none. */
    private byte[] rewritten;
    private final Set<ByteBuffer> tried = new HashSet<>();
    Session session;
    /** The batch stream that carries the call; null once that stream has ended. */
    Batch batch;
    /** The call's id in its batch; 0 unless a part is in flight, or was in flight when the batch ended. */
    long id;
    /** Whether the call ends grants, and an earlier attempt without a result may have ended them already. */
    private boolean isInDoubt;
    private boolean isFinished;

    Call(Step<?> step) {
        request = step.request;
        parts = step.parts;
        link = request.link;
        isTransaction = request.path.equals(Quorate.TRANSACT);
        outlives = !isTransaction && !(request.ended.isEmpty() && request.limited.isEmpty());
    }

    byte[] bytes() { return rewritten == null ? parts.get(part).bytes() : rewritten; }

    int weight() { return bytes().length + OVERHEAD_BYTES; }

    /**
     * Whether the call waits for another call. Such calls have their own back-pressure limit, so that they
     * cannot hold back the call that wakes them.
     */
    boolean waits() { return request.waits && !isTransaction && request.session == null; }

    private static boolean isTooLarge(byte[] data) {
        return data.length + OVERHEAD_BYTES > Batch.MESSAGE_BYTES;
    }

    private static QuorateException tooLarge() {
        return new TooLargeException("a request has at most 2 MiB", Retry.NEVER);
    }

    private boolean endsGrants() { return request.session != null && !request.ended.isEmpty(); }

    Call start() {
        if (parts.stream().anyMatch(one -> isTooLarge(one.bytes()))) {
            outcome.complete(tooLarge());
            return this;
        }
        if (!isTransaction && request.ended.stream().anyMatch(held -> held.hasDelay && held.isLost())) {
            link.loop.execute(this::onSessionLost);
            return this;
        }
        if (endsGrants()) request.session.claims.endings.add(this);
        request.ended.forEach(isTransaction ? Held::suspend : Held::end);
        request.limited.forEach(Held::limit);
        link.loop.execute(() -> link.order.enter(this));
        if (request.timeout != null) {
            link.runUnlessDone(outcome, request.timeout, () -> giveUp(link.timedOut()));
        }
        return this;
    }

    @Override
    public Request request() { return request; }

    @Override
    public long thread() { return thread; }

    @Override
    public void begin() { prepare(0); }

    private void prepare(int index) {
        if (index == request.comparisons.size() || !request.comparisons.get(index).isFirst())
            link.submit(this);
        else search(request.comparisons.get(index), match -> prepare(index + 1));
    }

    /** Puts a stored form of the value into the request. {@code then} gets it, or null if there is none. */
    private void search(Comparison sought, Consumer<Comparison.Match> then) {
        var search = sought.find(Set.copyOf(tried));
        outcome.thenRun(() -> search.cancel(false));
        search.whenCompleteAsync((match, error) -> {
            if (outcome.isDone()) return;
            if (error == null) {
                if (match != null) rewritten = sought.replace(bytes(), match);
                if (isTooLarge(bytes())) finish(tooLarge());
                else then.accept(match);
            } else if (error instanceof QuorateException failure) {
                // Only the read was cut off.
                if (failure.retry == Retry.AMBIGUOUS) failure.retry = Retry.SAFE;
                finish(failure);
            } else {
                finish(new FailedException("cannot compare the values: " + error, Retry.SAFE).because(error));
            }
        }, link.loop);
    }

    private void retry(Comparison.Match match) {
        if (match == null) {
            finish(null);
        } else {
            tried.add(ByteBuffer.wrap(match.form()));
            link.submit(this);
        }
    }

    /** Withdraws the call. It then fails with this reason, unless it is too late to withdraw it. */
    void giveUp(QuorateException reason) {
        link.loop.execute(() -> {
            if (outcome.isDone() || giveUpReason != null) return;
            if (!outlives) {
                giveUpReason = reason;
                if (id == 0) {
                    link.queueOf(this).remove(this);
                    finish(reason);
                    return;
                }
                if (batch != null) {
                    batch.giveUp(id);
                } else if (request.mode == Request.Mode.TAKE && !mayBeSent()) {
                    // A takeover would not reveal the outcome either.
                    finish(outcomeUnknown("its node has failed"));
                    return;
                }
            }
            if (request.mode == Request.Mode.TAKE) {
                link.runUnlessDone(outcome, link.timeout,
                    () -> conclude(outcomeUnknown("it was not withdrawn in time")));
            } else {
                if (request.mode != Request.Mode.READ) reason.retry = Retry.AMBIGUOUS;
                conclude(reason);
            }
        });
    }

    void onResult(byte[] response, QuorateException error) {
        id = 0;
        if (request.receiver != null && error == null) request.receiver.isReceiving = false;
        if (request.mode == Request.Mode.TAKE && error == null && !outcome.isDone()) {
            session.claims.onResponse(request, response);
        }
        if (isInDoubt && error == null) {
            if (request.repeat == Request.Repeat.ALWAYS_TRUE) {
                response = new Fields().put(Wire.RESULT, Codec.BOOL, true).bytes();
            } else if (hasFalse(response)) {
                error = outcomeUnknown("its node has failed, and the task is no longer held");
            }
            isInDoubt = false;
        }
        responses.writeBytes(response);
        if (error instanceof CancelledException && giveUpReason != null && !outcome.isDone()) {
            giveUpReason.retry = error.retry;
            finish(giveUpReason);
        } else if (error == null && giveUpReason == null && part + 1 < parts.size()) {
            part++;
            link.submit(this);
        } else if (error == null && giveUpReason == null && response.length == 0 // Protobuf omits false.
            && !request.comparisons.isEmpty() && !request.comparisons.get(0).isFirst()) {
            search(request.comparisons.get(0), this::retry);
        } else {
            finish(error);
        }
    }

    private static boolean hasFalse(byte[] response) {
        return response.length == 0
            || Fields.parse(response, null).list(Wire.RESULT, Codec.BOOL).contains(false);
    }

    /**
     * Handles a call that a leaving node has handed back without running it. It keeps its place for the next
     * node.
     */
    void onHandedBack() {
        id = 0;
        if (giveUpReason != null) finishWithdrawn();
    }

    /** Handles the end of the call's batch stream. */
    void onBatchEnded() {
        batch = null;
        if (id != 0 && request.receiver != null) request.receiver.isReceiving = true;
    }

    /** Whether the call may be sent to the next node, if the session moves now. */
    boolean mayBeSent() { return id == 0 || request.isHarmless || request.repeat != Request.Repeat.NEVER; }

    /**
     * Decides about a call that was cut off. Returns true if it must be sent again. Otherwise finishes it and
     * returns false.
     */
    boolean settle(boolean hasMoved, QuorateException why) {
        if (isFinished) return false;
        boolean isSafe = hasMoved ? mayBeSent() : id == 0 || request.isHarmless && giveUpReason == null;
        if (id != 0 && endsGrants()) isInDoubt = true;
        id = 0;
        if (!isSafe) finish(outcomeUnknown(why.getMessage()));
        else if (giveUpReason != null) finishWithdrawn();
        return !isFinished;
    }

    private void finishWithdrawn() {
        if (!outcome.isDone()) giveUpReason.retry = Retry.SAFE;
        finish(giveUpReason);
    }

    /** Finishes a call whose grants lost their session before the call was sent, or sent again. */
    void onSessionLost() {
        if (isInDoubt) finish(outcomeUnknown("the session is lost"));
        else finish(request.isFalseIfLost ? null : new SessionLostException("the grant is lost", Retry.SAFE));
    }

    private QuorateException outcomeUnknown(String why) {
        return new OutcomeUnknownException(request.path + " may have taken effect: " + why, Retry.AMBIGUOUS);
    }

    void finish(QuorateException error) {
        isFinished = true;
        if (endsGrants()) request.session.claims.endings.remove(this);
        if (error != null && isInDoubt) error.retry = Retry.AMBIGUOUS;
        if (error != null && part > 0 && request.mode != Request.Mode.READ) {
            error.retry = Retry.AMBIGUOUS;
            if (error instanceof QueueFullException) error.index += parts.get(part).before();
        }
        if (isTransaction) request.ended.forEach(held -> held.resume(error));
        request.limited.keySet().forEach(Held::onLimitDone);
        if (!request.limited.isEmpty() && session != null) link.ping();
        conclude(error);
    }

    private void conclude(QuorateException error) {
        if (outcome.complete(error)) link.order.leave(this);
    }
}
