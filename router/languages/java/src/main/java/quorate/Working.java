package quorate;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/**
 * One call of {@link DistributedWorkQueue#work}. Its thread starts takes, reports and workers, each of which
 * ends with an event. Only that thread runs the events, and changes the fields that are not volatile.
 */
final class Working<V> {
    private static final long PAUSE_NANOS = 250_000_000;
    private static final Duration LONGEST_PAUSE = Duration.ofMinutes(1);
    /** The last API version whose tasks do not say how many of their attempts have failed. */
    private static final int API_VERSION_WITHOUT_FAILURES = 4;

    private final DistributedWorkQueue<V> queue;
    private final Duration retryIn;
    private final Consumer<Task<V>> worker;
    private final Option[] takeOptions;
    /** Whether each task has a thread of its own. Otherwise the calling thread runs the worker. */
    private final boolean hasThreads;
    private final BlockingQueue<Runnable> events = new LinkedBlockingQueue<>();
    /** The thread of each task whose worker runs. */
    private final Map<Task<V>, Thread> running = new HashMap<>();
    /** The tasks whose completion is not sent yet. */
    private final List<Task<V>> finished = new ArrayList<>();
    /** The number of tasks that may be taken. A task's slot is free once its outcome is on its way. */
    private long free;
    /** The number of calls in flight. */
    private int calls;
    /** The take in flight, or null. */
    private Call take;
    private boolean isCompleting, isInterrupted;
    /** The first reason to end with an exception, or null. */
    private Throwable failure;
    private volatile boolean isStopped;

    Working(DistributedWorkQueue<V> queue, Duration retryIn, Consumer<Task<V>> worker, Option... options) {
        Long concurrency = new Options("work", options).take("concurrency", Codec.INT);
        this.queue = queue;
        this.retryIn = retryIn;
        this.worker = worker;
        takeOptions = Arrays.stream(options).filter(it -> !it.name.equals("concurrency")).toArray(Option[]::new);
        hasThreads = concurrency != null;
        free = hasThreads ? concurrency : 1;
        if (free < 1) throw QuorateException.invalid("concurrency of work is " + free + "; choose 1 or more");
        if (retryIn.isNegative()) {
            throw QuorateException.invalid("retryIn of work is " + retryIn + "; choose 0 or more");
        }
    }

    void runUntil(CompletionStage<?> stop) {
        stop.whenComplete((_, _) -> {
            isStopped = true;
            events.add(this::withdraw);
        });
        while (true) {
            if (Thread.interrupted()) onInterrupt();
            if (!finished.isEmpty() && !isCompleting) complete();
            if (free > 0 && take == null && !isStopped) take();
            if (calls == 0 && running.isEmpty()) break;
            runEvents();
        }
        if (isInterrupted) Thread.currentThread().interrupt();
        if (failure != null) Working.<RuntimeException>rethrow(failure);
    }

    /** Throws any exception. Other languages of the JVM throw checked ones from a worker, too. */
    @SuppressWarnings("unchecked")
    private static <T extends Throwable> void rethrow(Throwable error) throws T { throw (T) error; }

    /** Waits for an event, and runs all that have arrived. */
    private void runEvents() {
        try {
            for (var event = events.take(); event != null; event = events.poll()) event.run();
        } catch (InterruptedException error) {
            onInterrupt();
        }
    }

    private void onInterrupt() {
        isInterrupted = true;
        end(new CancelledException("the thread was interrupted", Retry.SAFE));
        if (hasThreads) running.values().forEach(Thread::interrupt);
    }

    /** Takes no more tasks, and has {@code work} throw once the running workers have returned. */
    private void end(Throwable error) {
        if (failure == null) failure = error;
        isStopped = true;
        withdraw();
    }

    private void withdraw() {
        if (take != null) take.giveUp(new CancelledException("the worker was stopped", Retry.SAFE));
    }

    /** Starts a call. Its event runs {@code onEnd}. No callback thread is involved, since all may be busy. */
    private Call start(Step<?> step, Consumer<Call> onEnd) {
        var call = new Call(step).start();
        calls++;
        call.outcome.thenRun(() -> events.add(() -> {
            calls--;
            onEnd.accept(call);
        }));
        return call;
    }

    private void take() {
        var step = queue.step().takeMany(free, takeOptions);
        take = start(step, call -> {
            take = null;
            List<Task<V>> tasks = List.of();
            try {
                tasks = step.result(call);
            } catch (QuorateException error) {
                if (!(isStopped && error instanceof CancelledException)) onError(error);
            }
            tasks.forEach(this::begin);
        });
    }

    private void onError(QuorateException error) {
        switch (error) {
            case OutcomeUnknownException _, SessionLostException _ -> warn(error);
            // The next session begins when this one has timed out.
            case SessionClosingException _ -> LockSupport.parkNanos(PAUSE_NANOS);
            default -> end(error);
        }
    }

    private static void warn(QuorateException error) {
        Link.LOG.log(System.Logger.Level.WARNING, "a task may be tried again", error);
    }

    private void begin(Task<V> task) {
        if (isStopped || !task.isValid()) {
            release(task);
            return;
        }
        free--;
        if (hasThreads) {
            var thread = Thread.ofVirtual().name("quorate-task-" + task.id()).start(() -> runWorker(task));
            running.put(task, thread);
            task.onLost(thread::interrupt);
        } else {
            running.put(task, Thread.currentThread());
            runWorker(task);
        }
    }

    private void runWorker(Task<V> task) {
        Throwable error = callWorker(task);
        if (QuorateException.isCausedByInterrupt(error)) Thread.currentThread().interrupt();
        // The interrupt for a lost task concerns only that task.
        boolean isAborted = Thread.currentThread().isInterrupted() && !(hasThreads && task.isLost());
        events.add(() -> onWorkerEnded(task, error, isAborted));
    }

    /** Returns what the worker has thrown, or null. */
    private Throwable callWorker(Task<V> task) {
        try {
            worker.accept(task);
            return null;
        } catch (Throwable error) {
            return error;
        }
    }

    private void onWorkerEnded(Task<V> task, Throwable error, boolean isAborted) {
        running.remove(task);
        if (error == null && !isAborted && task.isValid()) {
            finished.add(task);
            return;
        }
        free++;
        if (error == null || isAborted || task.isRevoked()) release(task);
        else fail(task, error);
        if (error instanceof Error || error != null && isAborted) end(error);
        else if (isAborted) end(new CancelledException("the worker was interrupted", Retry.SAFE));
    }

    private void fail(Task<V> task, Throwable error) {
        Link.LOG.log(System.Logger.Level.WARNING, "task " + task.id() + " failed", error);
        long failures =
            task.session.apiVersion <= API_VERSION_WITHOUT_FAILURES ? task.attempt() - 1 : task.failures();
        var pause = pauseAfter(failures, retryIn, ThreadLocalRandom.current().nextDouble());
        report(task.step().fail(Option.retryIn(pause), Option.error(QuorateException.describe(error))));
    }

    /** Returns the pause after a failure, by the same rule as Python and Go. {@code chance} is from 0 to 1. */
    static Duration pauseAfter(long earlierFailures, Duration first, double chance) {
        if (first.compareTo(LONGEST_PAUSE) >= 0) return first;
        // A larger shift could overflow.
        long full = Math.min(first.toNanos() << Math.min(earlierFailures, 20), LONGEST_PAUSE.toNanos());
        return Duration.ofNanos(full - (long) (full * chance / 4));
    }

    private void release(Task<V> task) {
        if (task.needsRelease()) report(task.step().release());
    }

    private void complete() {
        free += finished.size();
        isCompleting = true;
        start(queue.step().completeMany(List.copyOf(finished)).bounded(), call -> {
            isCompleting = false;
            onReported(call);
        });
        finished.clear();
    }

    /**
     * Sends a task's outcome, and awaits the answer for at most the session timeout. In an outage the call
     * continues in the background, so that {@code work} can stop.
     */
    private void report(Step<Boolean> outcome) { start(outcome.bounded(), this::onReported); }

    private void onReported(Call call) {
        var error = call.outcome.join();
        if (error instanceof TimedOutException) warn(error);
        else if (error != null) onError(error);
    }
}
