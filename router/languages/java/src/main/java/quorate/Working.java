package quorate;

import java.time.Duration;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** The loop of {@link DistributedWorkQueue#work}. */
final class Working<V> {
    private static final long PAUSE_NANOS = 250_000_000;

    private final Supplier<Step<Task<V>>> take;
    private final Duration retryIn;
    private final Consumer<Task<V>> worker;
    private volatile boolean isStopped;
    /** The latest call that takes a task. */
    private volatile Call takeCall;

    Working(Supplier<Step<Task<V>>> take, Duration retryIn, Consumer<Task<V>> worker) {
        this.take = take;
        this.retryIn = retryIn;
        this.worker = worker;
    }

    void runUntil(CompletionStage<?> stop) {
        stop.whenComplete((result, error) -> {
            isStopped = true;
            withdraw();
        });
        while (!isStopped) {
            try (var task = next()) {
                if (task != null) finish(task);
            } catch (OutcomeUnknownException | SessionLostException error) {
                Link.LOG.log(System.Logger.Level.WARNING, "a task may be tried again", error);
            } catch (SessionClosingException error) { // The next session begins when this one has timed out.
                LockSupport.parkNanos(PAUSE_NANOS);
            }
        }
    }

    private void withdraw() {
        var call = takeCall;
        if (call != null) call.giveUp(new CancelledException("the worker was stopped", Retry.SAFE));
    }

    /** Takes the next task. Returns null if the worker is stopped first. */
    private Task<V> next() {
        try {
            return take.get().call(call -> {
                takeCall = call;
                if (isStopped) withdraw();
            });
        } catch (CancelledException error) {
            if (isStopped) return null;
            throw error;
        }
    }

    private void finish(Task<V> task) {
        try {
            if (task.isValid()) worker.accept(task);
        } catch (Throwable error) {
            if (QuorateException.isCausedByInterrupt(error)) Thread.currentThread().interrupt();
            if (Thread.currentThread().isInterrupted()) throw error;
            Link.LOG.log(System.Logger.Level.WARNING, "task " + task.id() + " failed", error);
            try {
                var text = Option.error(QuorateException.describe(error));
                report(task.step().fail(Option.retryIn(retryIn), text));
            } finally {
                if (error instanceof Error fatal) throw fatal;
            }
        }
        if (Thread.currentThread().isInterrupted()) throw QuorateException.interrupted();
        if (task.isValid()) report(task.step().complete());
    }

    /**
     * Completes or fails a task, and waits at most the session timeout. In an outage the call continues in
     * the background, so that the worker can stop.
     */
    private void report(Step<Boolean> outcome) {
        try {
            outcome.bounded().call();
        } catch (TimedOutException error) {
            Link.LOG.log(System.Logger.Level.WARNING, "a task may be tried again", error);
        }
    }
}
