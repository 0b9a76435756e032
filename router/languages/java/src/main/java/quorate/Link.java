package quorate;

import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;

/**
 * Opens one session after another, and keeps the calls that are not sent yet. One thread, the loop, owns this
 * state. It never blocks, and never runs the program's code.
 */
final class Link {
    static final System.Logger LOG = System.getLogger("quorate");
    /** Has as many threads as it needs, so that a callback which blocks delays no other. */
    static final Executor CALLBACKS = Executors.newCachedThreadPool(daemons("quorate-callback"));
    private static final long START_NANOS = System.nanoTime(), START_MILLIS = System.currentTimeMillis();
    private static final AtomicLong SLEPT = new AtomicLong();
    /** For so long after a session, new credentials may still be on their way. */
    private static final long RENEW_MICROS = 3_000_000;

    final ScheduledThreadPoolExecutor loop = new ScheduledThreadPoolExecutor(1, daemons("quorate-session"));
    final List<Consumer<Quorate.State>> listeners = new CopyOnWriteArrayList<>();
    final Values values = new Values();
    final Duration timeout;
    final Fields greeting;
    private final Endpoints endpoints;
    private final Set<Call> waiting = new LinkedHashSet<>(), onGrants = new LinkedHashSet<>();
    private final List<String> reasons = new ArrayList<>();
    private CompletableFuture<Void> told = CompletableFuture.completedFuture(null);
    private Session session;
    private boolean willFlush, wasOpen;
    private int failures;
    private long lostAt;
    /** Why there is no session; null if there is one. */
    private volatile String outage;
    volatile Quorate.State state = Quorate.State.SUSPENDED;
    /** The session that is open, or the next one. */
    volatile CompletableFuture<Session> ready = new CompletableFuture<>();
    /** Why the service refuses a new session; null if it does not. */
    volatile QuorateException refusal;

    Link(Quorate.Builder settings) {
        timeout = settings.timeout;
        settings.jackson.accept(values.mapper);
        endpoints = new Endpoints(settings);
        greeting = new Fields().put(Wire.OPEN_REQUEST_TIMEOUT, Codec.SECONDS, timeout)
            .putPresent(Wire.OPEN_REQUEST_NAMESPACE, Codec.STR, endpoints.namespace)
            .putPresent(Wire.OPEN_REQUEST_NAME, Codec.STR, settings.name);
        // The loop is never shut down, so late calls get their error. Its thread ends when it is idle.
        loop.setRemoveOnCancelPolicy(true);
        loop.setKeepAliveTime(2, TimeUnit.SECONDS);
        loop.allowCoreThreadTimeOut(true);
        var first = ready;
        open();
        try {
            await(first, Long.MAX_VALUE);
        } catch (QuorateException error) {
            close();
            throw error;
        }
    }

    private static ThreadFactory daemons(String name) {
        return work -> {
            var thread = new Thread(work, name);
            thread.setDaemon(true);
            return thread;
        };
    }

    /** Monotonic microseconds. They leap forward with the wall clock, since nanoTime misses a suspend. */
    static long now() {
        long wall = (System.currentTimeMillis() - START_MILLIS) * 1000;
        long awake = (System.nanoTime() - START_NANOS) / 1000;
        return awake + SLEPT.accumulateAndGet(wall - awake, Math::max);
    }

    /** Small enough to be added to the clock. */
    static long micros(Duration time) { return Math.min(TimeUnit.MICROSECONDS.convert(time), 1L << 52); }

    static <T> T await(Future<T> future, long deadline) {
        try {
            return future.get(deadline - now(), TimeUnit.MICROSECONDS);
        } catch (InterruptedException error) {
            throw QuorateException.interrupted();
        } catch (TimeoutException error) {
            throw QuorateException.timedOut();
        } catch (ExecutionException error) {
            throw error.getCause() instanceof QuorateException own
                ? own.copy() : new IllegalStateException(error);
        }
    }

    QuorateException timedOut() {
        String why = outage;
        return why == null ? QuorateException.timedOut()
            : new TimedOutException("the time limit is over, and there is no session: " + why, Retry.SAFE);
    }

    /** Runs an action on the loop unless the future ends in time. */
    void unless(CompletableFuture<?> future, Duration time, Runnable action) {
        var timer = loop.schedule(action, micros(time), TimeUnit.MICROSECONDS);
        future.whenComplete((result, error) -> timer.cancel(false));
    }

    private void open() {
        if (state == Quorate.State.CLOSED) return;
        CompletableFuture.supplyAsync(endpoints::next, CALLBACKS).thenAcceptAsync(connection -> {
            if (state == Quorate.State.CLOSED) connection.channel().shutdownNow();
            else session = new Session(this, connection);
        }, loop).exceptionallyAsync(error -> {
            failed(error.getCause() instanceof QuorateException own
                ? own : QuorateException.invalid(error.getMessage()));
            return null;
        }, loop);
    }

    void opened() {
        wasOpen = true;
        failures = 0;
        refusal = null;
        outage = null;
        ready.complete(session);
        flushSoon();
    }

    void failed(QuorateException why) {
        if (state == Quorate.State.CLOSED) return;
        boolean isRefused =
            why instanceof PermissionDeniedException || why instanceof InvalidArgumentException;
        session = null;
        refusal = null;
        outage = why.getMessage();
        if (ready.isDone()) {
            lostAt = now();
            CALLBACKS.execute(() -> LOG.log(System.Logger.Level.WARNING,
                "session lost: " + why.getMessage()));
            ready = new CompletableFuture<>();
            enter(Quorate.State.LOST);
            drain(onGrants, Call::orphaned);
        } else if (!wasOpen) {
            reasons.add(why.getMessage());
            if (isRefused || reasons.size() == endpoints.count()) {
                ready.completeExceptionally(
                    Wire.error(why.kind(), "cannot connect: " + String.join("; ", reasons), why.retry));
                return;
            }
        } else if (isRefused && now() - lostAt > RENEW_MICROS) {
            refusal = why;
            drain(waiting, call -> call.finish(why.copy()));
        }
        double millis = (25 << Math.min(5, failures++ / endpoints.count())) * (0.5 + Math.random());
        loop.schedule(this::open, (long) millis, TimeUnit.MILLISECONDS);
    }

    void enter(Quorate.State next) {
        if (state == next) return;
        state = next;
        for (var listener : listeners) {
            told = told.thenRunAsync(() -> listener.accept(next), CALLBACKS).exceptionallyAsync(error -> {
                LOG.log(System.Logger.Level.ERROR, "a listener of the session's state failed", error);
                return null;
            }, CALLBACKS);
        }
    }

    Set<Call> queueOf(Call call) { return call.request.session == null ? waiting : onGrants; }

    void submit(Call call) {
        if (call.request.session != null && call.request.session.isOver) call.orphaned();
        else if (state == Quorate.State.CLOSED) call.finish(closed());
        else queueOf(call).add(call);
        flushSoon();
    }

    /** Calls that are submitted meanwhile share a message, and pings get their turn between two messages. */
    void flushSoon() {
        if (willFlush || waiting.isEmpty() && onGrants.isEmpty()) return;
        willFlush = true;
        loop.execute(() -> {
            willFlush = false;
            var current = session;
            if (current != null && (current.send(onGrants) | current.send(waiting))) flushSoon();
        });
    }

    private static void drain(Set<Call> queue, Consumer<Call> end) {
        var calls = List.copyOf(queue);
        queue.clear();
        calls.forEach(end);
    }

    private static QuorateException closed() {
        return new ClientClosedException("the client is closed", Retry.NEVER);
    }

    void close() {
        CompletableFuture.supplyAsync(() -> {
            enter(Quorate.State.CLOSED);
            ready.completeExceptionally(closed());
            ready = CompletableFuture.failedFuture(closed());
            if (session != null && !session.isOver) session.close(closed());
            drain(onGrants, Call::orphaned);
            drain(waiting, call -> call.finish(closed()));
            return session == null ? CompletableFuture.completedFuture(null) : session.disconnected;
        }, loop).join().join();
        endpoints.close();
    }
}
