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
 * Keeps the client connected: it moves the session to another node, or else opens a new one. It also keeps
 * the calls that are not sent yet. One thread, the loop, owns this state.
 */
final class Link {
    static final System.Logger LOG = System.getLogger("quorate");
    /**
     * For this long after a connection is lost, a refusal fails no call, since new credentials may still
     * arrive.
     */
    private static final long RENEW_MICROS = 3_000_000;
    private static final Duration OPENING_TIME = Duration.ofSeconds(5);
    /**
     * The timeout of an attempt whose failure would fail connect(). A busy JVM takes seconds just to load
     * gRPC.
     */
    private static final Duration ONLY_OPENING_TIME = Duration.ofSeconds(20);
    /**
     * The timeout per address in the first round of a takeover, in which a silent node must not use up the
     * leases.
     */
    private static final long TAKEOVER_MICROS = 1_500_000;

    final Threads threads;
    final ScheduledExecutorService loop;
    final Order order;
    final List<Consumer<Quorate.State>> listeners = new CopyOnWriteArrayList<>();
    final ReturnCounter returns = new ReturnCounter();
    final Values values;
    final Duration timeout;
    final Fields greeting;
    final Endpoints endpoints;
    final Addresses addresses;
    final Alarm alarm;
    /** The feeds that wait for a session, or for a new connection of the session. */
    final Set<Feed> waitingFeeds = new LinkedHashSet<>();
    private final Set<Call> waiting = new LinkedHashSet<>(), grantCalls = new LinkedHashSet<>();
    private final List<String> reasons = new ArrayList<>();
    /** Completes when the first session is open, or fails with the reason why there is none. */
    private final CompletableFuture<Void> connected = new CompletableFuture<>();
    private CompletableFuture<Void> lastNotification = CompletableFuture.completedFuture(null);
    private final Future<?> recovery;
    private Future<?> opening = CompletableFuture.completedFuture(null);
    private Future<?> expiry = CompletableFuture.completedFuture(null);
    private Session session;
    /** The current attachment; null between two attempts. */
    private Attachment attachment;
    /** The current attachment, and previous ones whose listings may still be running. */
    private final Set<Attachment> attachments = new LinkedHashSet<>();
    /** The connection that the alarm has chosen for the next attempt. */
    private Endpoints.Connection chosen;
    /** The id of the client's cluster; empty until a service has sent it. */
    byte[] cluster = {};
    private boolean willFlush;
    private long lostAt;
    /** Why there is no session; null if there is one. */
    private volatile String outage;
    /** Why the service reaches no node, or streams do not reach the service; otherwise empty. */
    volatile String unreachableReason = "";
    volatile Quorate.State state = Quorate.State.SUSPENDED;

    Link(Quorate.Builder settings) {
        timeout = settings.timeout;
        values = new Values();
        settings.jackson.accept(values.mapper);
        endpoints = new Endpoints(settings);
        greeting = new Fields().put(Wire.OPEN_REQUEST_TIMEOUT, Codec.SECONDS, timeout)
            .putPresent(Wire.OPEN_REQUEST_NAMESPACE, Codec.STR, endpoints.namespace)
            .putPresent(Wire.OPEN_REQUEST_NAME, Codec.STR, settings.name);
        threads = new Threads(settings.executor);
        loop = threads.loop;
        order = new Order(loop);
        addresses = new Addresses(this);
        alarm = new Alarm(this);
        session = new Session(this);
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
        String lost = outage, why = lost == null ? unreachableReason : "there is no session: " + lost;
        return why.isEmpty() ? QuorateException.timedOut()
            : new TimedOutException("the call timed out, and " + why, Retry.SAFE);
    }

    /** Runs the action on the loop after that time, unless the future completes first. */
    void runUnlessDone(CompletableFuture<?> future, Duration time, Runnable action) {
        var timer = loop.schedule(action, Clock.micros(time), TimeUnit.MICROSECONDS);
        future.whenComplete((result, error) -> timer.cancel(false));
    }

    /** Makes a connection in the background. The future completes on another thread than the loop. */
    CompletableFuture<Endpoints.Connection> dial(Addresses.Address address) {
        return CompletableFuture.supplyAsync(() -> endpoints.connect(threads, address), threads.chores);
    }

    private void open() {
        if (state == Quorate.State.CLOSED || attachment != null || !opening.isDone()) return;
        var connection = chosen == null
            ? addresses.next().thenCompose(this::dial) : CompletableFuture.completedFuture(chosen);
        chosen = null;
        opening = connection;
        connection.thenAcceptAsync(next -> {
            if (state == Quorate.State.CLOSED || attachment != null) next.channel().shutdownNow();
            else attach(next);
        }, loop).exceptionallyAsync(wrapped -> {
            if (attachment != null) return null; // A later attempt has succeeded.
            var error = wrapped.getCause();
            if (error instanceof QuorateException failure) onFailure(failure);
            else if (error instanceof Exception) onFailure(QuorateException.invalid(error.toString()));
            // An Error, such as a lack of threads, may be temporary.
            else onFailure(new UnavailableException(error.toString(), Retry.SAFE));
            return null;
        }, loop);
    }

    private void attach(Endpoints.Connection connection) {
        if (!session.isMoving) session = new Session(this);
        var created = attachment = new Attachment(session, connection, openTimeout());
        attachments.add(created);
        created.disconnected.thenRun(() -> attachments.remove(created));
    }

    private Duration openTimeout() {
        if (!hasConnected() && addresses.count() == 1) return ONLY_OPENING_TIME;
        if (!session.isMoving) return OPENING_TIME;
        long first = Math.max(TAKEOVER_MICROS, Clock.micros(timeout) / 10);
        long micros = first << Math.min(2, addresses.failedRounds());
        return Duration.ofNanos(1000 * Math.min(micros, Clock.micros(OPENING_TIME)));
    }

    /** Resumes work that an OutOfMemoryError has interrupted on the loop. Runs periodically. */
    private void recover() {
        if (attachment != null && attachment.isOver) {
            onFailure(new UnavailableException("no heap", Retry.SAFE));
        }
        expire();
        if (hasConnected()) open();
        willFlush = false;
        flushSoon();
    }

    boolean hasConnected() { return connected.isDone(); }

    void onOpened() {
        session.isMoving = false;
        expiry.cancel(false);
        outage = null;
        connected.complete(null);
        drain(waitingFeeds, this::submit);
        flushSoon();
    }

    /** Handles the end of the attachment, or a failed attempt to make one, and schedules the next attempt. */
    void onFailure(QuorateException why) {
        if (state == Quorate.State.CLOSED) return;
        var previous = attachment;
        attachment = null;
        outage = why.getMessage();
        if (previous != null && previous.isOpen) {
            lostAt = Clock.now();
            addresses.restart(previous.connection.address());
            if (session.isMovable && lostAt < session.until) {
                session.isMoving = true;
                enter(Quorate.State.SUSPENDED);
                expire();
                open();
                return;
            }
            lose(why.getMessage());
        } else if (!onAttemptFailed(previous == null ? null : previous.connection.address(), why)) {
            return;
        }
        double millis = (25 << Math.min(5, addresses.failedRounds())) * (0.5 + Math.random());
        loop.schedule(this::open, (long) millis, TimeUnit.MILLISECONDS);
    }

    /** Handles a failed connection attempt. Returns whether to try again. */
    private boolean onAttemptFailed(Addresses.Address address, QuorateException why) {
        boolean isRefused = why instanceof PermissionDeniedException
            || why instanceof InvalidArgumentException || why instanceof UpgradeNeededException;
        endpoints.onFailedAttempt();
        boolean hasEachFailed = addresses.recordFailure(address, why);
        if (!connected.isDone()) {
            reasons.add(why.getMessage());
            if (isRefused || hasEachFailed) {
                connected.completeExceptionally(
                    Wire.error(why.kind(), "cannot connect: " + String.join("; ", reasons), why.retry));
                return false;
            }
        } else if (hasEachFailed && addresses.areForeign()) {
            outage = "another cluster has replaced the one that this client used at "
                + String.join(", ", endpoints.names()) + ", as when `quorate dev` starts again without --data: "
                + "open a new client, or restart the program";
            if (session.isMoving) lose(outage); // That cluster may grant the same locks to others.
            failWaiting(new ClusterMismatchException(outage, Retry.NEVER));
        } else if (isRefused && Clock.now() - lostAt > RENEW_MICROS) {
            failWaiting(why);
        }
        if (hasEachFailed) {
            var probes = waiting.stream().filter(call -> call.request.path.equals(Quorate.REACH)).toList();
            probes.forEach(waiting::remove);
            probes.forEach(call -> call.finish(new UnavailableException(outage, Retry.SAFE)));
        }
        return true;
    }

    private void failWaiting(QuorateException why) {
        drain(waiting, call -> call.finish(why.copy()));
        drain(waitingFeeds, feed -> feed.end(why.copy()));
    }

    /** Abandons the current connection, and takes the session over on this one. */
    void moveTo(Endpoints.Connection better) {
        chosen = better;
        attachment.fail("the node does not answer, or is cut off");
    }

    /** Abandons a takeover once the session has expired. */
    private void expire() {
        expiry.cancel(false);
        if (!session.isMoving) return;
        long left = session.until - Clock.now();
        if (left > 0) {
            expiry = loop.schedule(this::expire, left, TimeUnit.MICROSECONDS);
            return;
        }
        lose("no node has taken it over in time: " + outage);
        if (attachment != null) attachment.fail("no answer in time");
    }

    private void lose(String why) {
        session.end();
        threads.chores.execute(() -> LOG.log(System.Logger.Level.WARNING, "session lost: " + why));
        enter(Quorate.State.LOST);
        drain(grantCalls, Call::onSessionLost);
    }

    /**
     * Replaces the session after a node has opened a new one instead of taking it over. Returns the new
     * session.
     */
    Session replaceSession(QuorateException why) {
        lose(why.getMessage());
        return session = session.successor();
    }

    void ping() {
        if (attachment != null) attachment.ping();
    }

    void enter(Quorate.State next) {
        if (state == next) return;
        state = next;
        var alarms = threads.alarms;
        for (var listener : listeners) {
            lastNotification = lastNotification.thenRunAsync(() -> listener.accept(next), alarms)
                .exceptionallyAsync(error -> {
                    LOG.log(System.Logger.Level.ERROR, "a listener of the session's state failed", error);
                    return null;
                }, alarms);
        }
    }

    void submit(Feed feed) {
        if (feed.isOver) return;
        if (state == Quorate.State.CLOSED) feed.end(closed());
        else if (attachment != null && attachment.isUsable()) attachment.carriers.open(feed);
        else waitingFeeds.add(feed);
    }

    Set<Call> queueOf(Call call) { return call.request.session == null ? waiting : grantCalls; }

    void submit(Call call) {
        if (call.request.session != null && call.request.session.isOver) call.onSessionLost();
        else if (state == Quorate.State.CLOSED) call.finish(closed());
        else queueOf(call).add(call);
        flushSoon();
    }

    /**
     * Puts calls that must be sent again at the front of their queues, since they are older than all waiting
     * calls.
     */
    void putFirst(List<Call> calls) {
        if (calls.isEmpty()) return;
        var ordered = new ArrayList<>(calls);
        drain(waiting, ordered::add);
        drain(grantCalls, ordered::add);
        ordered.forEach(call -> queueOf(call).add(call));
    }

    /**
     * Schedules sending the queued calls. Calls that are submitted meanwhile share a message, and pings get
     * their turn between two messages.
     */
    void flushSoon() {
        if (willFlush || waiting.isEmpty() && grantCalls.isEmpty()) return;
        willFlush = true;
        loop.execute(() -> {
            willFlush = false;
            var current = attachment;
            if (current == null) return;
            // A call on a grant overtakes earlier calls only while back-pressure holds those back.
            boolean hasSent = current.send(waiting);
            if (waiting.isEmpty() || !hasSent) hasSent |= current.send(grantCalls);
            if (hasSent) flushSoon();
        });
    }

    static <T> void drain(Set<T> queue, Consumer<T> action) {
        var items = List.copyOf(queue);
        queue.clear();
        items.forEach(action);
    }

    static QuorateException closed() {
        return new ClientClosedException("the client is closed", Retry.NEVER);
    }

    void close() {
        CompletableFuture.supplyAsync(() -> {
            recovery.cancel(false);
            enter(Quorate.State.CLOSED);
            expiry.cancel(false);
            if (chosen != null) chosen.channel().shutdownNow();
            List.copyOf(attachments).forEach(Attachment::close);
            session.end();
            drain(grantCalls, Call::onSessionLost);
            drain(waiting, call -> call.finish(closed()));
            drain(waitingFeeds, feed -> feed.end(closed()));
            return attachment == null ? CompletableFuture.completedFuture(null) : attachment.disconnected;
        }, loop).join().join();
        endpoints.close();
        threads.close();
    }
}
