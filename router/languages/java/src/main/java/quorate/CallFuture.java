package quorate;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/**
 * The future of a call, or a later stage of it. Completing or cancelling the call's own future early first
 * withdraws the call.
 */
final class CallFuture<T> extends CompletableFuture<T> {
    private final Call call;
    private final CallFuture<?> root;
    private final AtomicReference<QuorateException> withdrawal = new AtomicReference<>();
    /** Ends the future whose timeout has withdrawn the call. */
    private volatile Runnable onTimeout;
    private Supplier<T> decode;
    private Runnable deliver;

    CallFuture(Call call, Supplier<T> decode) {
        this.call = call;
        this.decode = decode;
        root = this;
        var threads = call.request.link.threads;
        call.outcome.thenAccept(error -> {
            if (isWithdrawn()) return;
            // Pings name a grant only once it is decoded, and its lease must not wait for other callbacks.
            if (error == null && (takes() || call.request.session != null)) {
                threads.chores.execute(this::prepareDelivery);
            }
            threads.callBack(() -> prepareDelivery().run(), call.isNested);
        });
    }

    private CallFuture(CallFuture<?> root) {
        this.root = root;
        call = root.call;
    }

    /**
     * Returns the action that completes this future. It decodes the result only once, since decoding creates
     * the grants.
     */
    private synchronized Runnable prepareDelivery() {
        if (deliver == null) {
            try {
                T result = decode.get();
                deliver = () -> super.complete(result);
            } catch (RuntimeException | Error error) {
                deliver = () -> super.completeExceptionally(error);
            }
        }
        return deliver;
    }

    private boolean takes() { return call.request.mode == Request.Mode.TAKE; }

    /**
     * Whether ending this future withdraws the call. A later stage withdraws only a call that takes or
     * acquires, whose result would otherwise be lost.
     */
    private boolean withdraws() { return this == root || takes(); }

    /** Whether the withdrawal has succeeded. Call it only once the call has its outcome. */
    private boolean isWithdrawn() {
        var error = call.outcome.join();
        return error != null && error == root.withdrawal.get();
    }

    private CompletableFuture<QuorateException> withdraw() {
        var reason = new CancelledException("the caller gave up", Retry.SAFE);
        if (root.withdrawal.compareAndSet(null, reason)) call.giveUp(reason);
        return call.outcome;
    }

    private boolean end(BooleanSupplier early) {
        if (root.isDone() || !withdraws()) return early.getAsBoolean();
        withdraw().join();
        if (!isWithdrawn()) root.prepareDelivery().run();
        boolean hasEnded = early.getAsBoolean();
        root.prepareDelivery().run();
        return hasEnded;
    }

    private CompletableFuture<T> scheduleTimeout(long time, TimeUnit unit, Runnable end) {
        var link = call.request.link;
        link.runUnlessDone(this, Duration.ofNanos(unit.toNanos(time)), () -> {
            root.onTimeout = end;
            withdraw().thenRun(() -> link.threads.callBack(end, call.isNested));
        });
        return this;
    }

    /**
     * Whether a thread that waits for the future may complete it itself, since all threads for callbacks may
     * be busy. It may if it is a callback thread itself, or if completing the future runs no callback and
     * breaks no order.
     */
    private boolean mayHelp() {
        boolean isFree = call.request.link.threads.userExecutor == null && root.getNumberOfDependents() == 0;
        return (isFree || Threads.isInCallback()) && !isDone() && !root.isDone();
    }

    /**
     * Returns the future to wait for. Another future may end a later stage before the call has its outcome.
     */
    private CompletableFuture<?> outcome() {
        return this == root ? call.outcome : anyOf(call.outcome, this);
    }

    private void help() {
        if (!call.outcome.isDone() || !mayHelp()) return;
        var end = isWithdrawn() ? root.onTimeout : root.prepareDelivery();
        if (end != null) end.run();
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        if (mayHelp()) outcome().get();
        help();
        return super.get();
    }

    @Override
    public T get(long time, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        long nanos = Math.max(0, unit.toNanos(time)), began = System.nanoTime();
        if (mayHelp()) outcome().get(nanos, TimeUnit.NANOSECONDS);
        help();
        return super.get(nanos - (System.nanoTime() - began), TimeUnit.NANOSECONDS);
    }

    @Override
    public T join() {
        if (mayHelp()) outcome().exceptionally(error -> null).join();
        help();
        return super.join();
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() { return new CallFuture<>(root); }

    @Override
    public boolean cancel(boolean interrupts) { return end(() -> super.cancel(interrupts)); }

    @Override
    public boolean complete(T value) { return end(() -> super.complete(value)); }

    @Override
    public boolean completeExceptionally(Throwable error) {
        return end(() -> super.completeExceptionally(error));
    }

    @Override
    public CompletableFuture<T> orTimeout(long time, TimeUnit unit) {
        if (!withdraws()) return super.orTimeout(time, unit);
        return scheduleTimeout(time, unit, () -> completeExceptionally(new TimeoutException()));
    }

    @Override
    public CompletableFuture<T> completeOnTimeout(T value, long time, TimeUnit unit) {
        if (!withdraws()) return super.completeOnTimeout(value, time, unit);
        return scheduleTimeout(time, unit, () -> complete(value));
    }
}
