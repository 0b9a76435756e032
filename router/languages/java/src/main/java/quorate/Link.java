package quorate;

import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/**
 * Opens one session after another, and keeps the calls that are not sent yet. One thread, the loop, owns this
 * state.
 */
final class Link {
    static final System.Logger LOG = System.getLogger("quorate");
    /** For so long after a session, new credentials may still be on their way. */
    private static final long RENEW_MICROS = 3_000_000;

    final Threads threads;
    final ScheduledExecutorService loop;
    final Order order;
    final List<Consumer<Quorate.State>> listeners = new CopyOnWriteArrayList<>();
    final Returns returns = new Returns();
    final Values values;
    final Duration timeout;
    final Fields greeting;
    final Endpoints endpoints;
    /** Those that wait for a session, or for a new connection of the session. */
    final Set<Feed> unbegun = new LinkedHashSet<>();
    private final Set<Call> waiting = new LinkedHashSet<>(), onGrants = new LinkedHashSet<>();
    private final List<String> reasons = new ArrayList<>();
    /** Ends when the first session is open, or with the reason why there is none. */
    private final CompletableFuture<Void> connected = new CompletableFuture<>();
    private CompletableFuture<Void> told = CompletableFuture.completedFuture(null);
    private final Future<?> recovery;
    private Future<?> opening = CompletableFuture.completedFuture(null);
    private Session session;
    private boolean willFlush;
    private int failures;
    private long lostAt;
    /** Why there is no session; null if there is one. */
    private volatile String outage;
    /** Why the service reaches no node, or streams do not reach the service; otherwise empty. */
    volatile String unreached = "";
    volatile Quorate.State state = Quorate.State.SUSPENDED;

    Link(Quorate.Builder settings) {
        timeout = settings.timeout;
        values = new Values(settings.earlierForms);
        settings.jackson.accept(values.mapper);
        endpoints = new Endpoints(settings);
        greeting = new Fields().put(Wire.OPEN_REQUEST_TIMEOUT, Codec.SECONDS, timeout)
            .putPresent(Wire.OPEN_REQUEST_NAMESPACE, Codec.STR, endpoints.namespace)
            .putPresent(Wire.OPEN_REQUEST_NAME, Codec.STR, settings.name);
        threads = new Threads(settings.executor);
        loop = threads.loop;
        order = new Order(loop);
        recovery = loop.scheduleWithFixedDelay(() -> Workers.runOrLog(this::recover), 5, 5, TimeUnit.SECONDS);
        loop.execute(this::open);
        try {
            connected.get();
        } catch (InterruptedException error) {
            close();
            throw QuorateException.interrupted();
        } catch (ExecutionException error) {
            close();
            throw (QuorateException) error.getCause().fillInStackTrace();
        }
    }

    QuorateException timedOut() {
        String lost = outage, why = lost == null ? unreached : "there is no session: " + lost;
        return why.isEmpty() ? QuorateException.timedOut()
            : new TimedOutException("the call timed out, and " + why, Retry.SAFE);
    }

    /** Runs an action on the loop unless the future ends in time. */
    void unless(CompletableFuture<?> future, Duration time, Runnable action) {
        var timer = loop.schedule(action, Clock.micros(time), TimeUnit.MICROSECONDS);
        future.whenComplete((result, error) -> timer.cancel(false));
    }

    private void open() {
        if (state == Quorate.State.CLOSED || session != null || !opening.isDone()) return;
        var connection = CompletableFuture.supplyAsync(() -> endpoints.next(threads), threads.chores);
        opening = connection;
        connection.thenAcceptAsync(next -> {
            if (state == Quorate.State.CLOSED || session != null) next.channel().shutdownNow();
            else session = new Session(this, next);
        }, loop).exceptionallyAsync(wrapped -> {
            if (session != null) return null; // A later attempt has succeeded.
            var error = wrapped.getCause();
            if (error instanceof QuorateException own) failed(own);
            else if (error instanceof Exception) failed(QuorateException.invalid(error.toString()));
            else failed(new UnavailableException(error.toString(), Retry.SAFE)); // Such as a lack of threads.
            return null;
        }, loop);
    }

    /** Goes on where a lack of heap has ended a task of the loop halfway. */
    private void recover() {
        if (session != null && session.isOver) failed(new UnavailableException("no heap", Retry.SAFE));
        if (hasConnected()) open();
        willFlush = false;
        flushSoon();
    }

    boolean hasConnected() { return connected.isDone(); }

    void opened() {
        failures = 0;
        outage = null;
        connected.complete(null);
        drain(unbegun, this::submit);
        flushSoon();
    }

    void failed(QuorateException why) {
        if (state == Quorate.State.CLOSED) return;
        boolean isRefused =
            why instanceof PermissionDeniedException || why instanceof InvalidArgumentException;
        boolean wasOpen = session != null && session.isOpen;
        if (!wasOpen) endpoints.failed();
        session = null;
        outage = why.getMessage();
        if (wasOpen) {
            lostAt = Clock.now();
            String text = "session lost: " + why.getMessage();
            threads.chores.execute(() -> LOG.log(System.Logger.Level.WARNING, text));
            enter(Quorate.State.LOST);
            drain(onGrants, Call::orphaned);
        } else if (!connected.isDone()) {
            reasons.add(why.getMessage());
            if (isRefused || reasons.size() == endpoints.count()) {
                connected.completeExceptionally(
                    Wire.error(why.kind(), "cannot connect: " + String.join("; ", reasons), why.retry));
                return;
            }
        } else if (isRefused && Clock.now() - lostAt > RENEW_MICROS) {
            drain(waiting, call -> call.finish(why.copy()));
            drain(unbegun, feed -> feed.end(why.copy()));
        }
        if (!wasOpen && failures % endpoints.count() == 0) { // Each address has failed.
            var probes = waiting.stream().filter(call -> call.request.path.equals(Quorate.REACH)).toList();
            probes.forEach(waiting::remove);
            probes.forEach(call -> call.finish(new UnavailableException(outage, Retry.SAFE)));
        }
        double millis = (25 << Math.min(5, failures++ / endpoints.count())) * (0.5 + Math.random());
        loop.schedule(this::open, (long) millis, TimeUnit.MILLISECONDS);
    }

    void enter(Quorate.State next) {
        if (state == next) return;
        state = next;
        var alarms = threads.alarms;
        for (var listener : listeners) {
            told = told.thenRunAsync(() -> listener.accept(next), alarms).exceptionallyAsync(error -> {
                LOG.log(System.Logger.Level.ERROR, "a listener of the session's state failed", error);
                return null;
            }, alarms);
        }
    }

    void submit(Feed feed) {
        if (feed.isOver) return;
        if (state == Quorate.State.CLOSED) feed.end(closed());
        else if (session != null && session.isOpen) session.carriers.open(feed);
        else unbegun.add(feed);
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
            if (current == null) return;
            // A grant's call passes earlier ones only while the session has no room for these.
            boolean hasSent = current.send(waiting);
            if (waiting.isEmpty() || !hasSent) hasSent |= current.send(onGrants);
            if (hasSent) flushSoon();
        });
    }

    static <T> void drain(Set<T> queue, Consumer<T> action) {
        var all = List.copyOf(queue);
        queue.clear();
        all.forEach(action);
    }

    static QuorateException closed() {
        return new ClientClosedException("the client is closed", Retry.NEVER);
    }

    void close() {
        CompletableFuture.supplyAsync(() -> {
            recovery.cancel(false);
            enter(Quorate.State.CLOSED);
            if (session != null && !session.isOver) session.close(closed());
            drain(onGrants, Call::orphaned);
            drain(waiting, call -> call.finish(closed()));
            drain(unbegun, feed -> feed.end(closed()));
            return session == null ? CompletableFuture.completedFuture(null) : session.disconnected;
        }, loop).join().join();
        endpoints.close();
        threads.close();
    }
}
