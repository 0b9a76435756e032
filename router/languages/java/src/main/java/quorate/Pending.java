package quorate;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/**
 * The future of a call, or a later stage of one that takes. Whoever ends it early withdraws the call first.
 */
final class Pending<T> extends CompletableFuture<T> {
    private final Call call;
    private final Pending<?> first;
    private volatile QuorateException withdrawal;
    private Supplier<T> decode;
    private Runnable deliver;

    Pending(Call call, Supplier<T> decode) {
        this.call = call;
        this.decode = decode;
        first = this;
        call.outcome.thenAcceptAsync(error -> {
            if (error == null || error != withdrawal) delivery().run();
        }, Link.CALLBACKS);
    }

    private Pending(Pending<?> first) {
        this.first = first;
        call = first.call;
    }

    /** Decodes only once, since that makes the grants. */
    private synchronized Runnable delivery() {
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

    private synchronized CompletableFuture<QuorateException> withdraw() {
        if (withdrawal == null) {
            call.giveUp(withdrawal = new CancelledException("the caller gave up", Retry.SAFE));
        }
        return call.outcome;
    }

    private boolean end(BooleanSupplier early) {
        if (first.isDone()) return early.getAsBoolean();
        if (first.withdraw().join() != first.withdrawal) first.delivery().run();
        boolean hasEnded = early.getAsBoolean();
        first.delivery().run();
        return hasEnded;
    }

    private CompletableFuture<T> after(long time, TimeUnit unit, Runnable end) {
        call.request.link.unless(this, Duration.ofNanos(unit.toNanos(time)),
            () -> Link.CALLBACKS.execute(() -> first.withdraw().thenRunAsync(end, Link.CALLBACKS)));
        return this;
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        return call.request.mode == Request.Mode.TAKE ? new Pending<>(first) : new CompletableFuture<>();
    }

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
        return after(time, unit, () -> completeExceptionally(new TimeoutException()));
    }

    @Override
    public CompletableFuture<T> completeOnTimeout(T value, long time, TimeUnit unit) {
        return after(time, unit, () -> complete(value));
    }
}
