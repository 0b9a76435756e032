package quorate;

import io.grpc.ClientCall;
import io.grpc.ConnectivityState;
import io.grpc.Status;
import java.time.Duration;
import java.util.Arrays;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/** A session at one node or proxy, on a connection of its own: its pings and streams. Runs on the loop. */
final class Attachment {
    /**
     * The number of test calls. A load balancer that picks one of two nodes at random passes all of them only
     * once in 256 times.
     */
    private static final int PROBES = 8;
    /**
     * The connect timeout, as in Go. Without it, gRPC would wait forever at a port that accepts the
     * connection and stays silent.
     */
    private static final Duration CONNECT_TIME = Duration.ofSeconds(20);
    private static final String OPEN = "/quorate.v1.SessionService/Open";
    private static final String BATCH = "/quorate.v1.SessionService/Batch";
    /** A node that leaves answers its calls within 2 seconds, and serves listings for 3. */
    private static final Duration LEAVE_TIME = Duration.ofSeconds(3), LINGER_TIME = Duration.ofSeconds(5);

    final Link link;
    final Endpoints.Connection connection;
    final CompletableFuture<Void> disconnected = new CompletableFuture<>();
    final Set<Feed> feeds = new LinkedHashSet<>();
    final Carriers carriers;
    private final CompletableFuture<Void> opened = new CompletableFuture<>();
    private final long began = Clock.now();
    private final ClientCall<byte[], byte[]> pings;
    private final Future<?> ticker;
    private Session session;
    private Batch batch;
    private Future<?> tokenCheck = CompletableFuture.completedFuture(null);
    private long until;
    /** Whether the attachment has ended. Later messages on its ping and batch streams are ignored. */
    boolean isOver;
    /** The session's id at this service; null until the service has answered. */
    String id;
    /** Whether the attachment has become ready for calls. */
    boolean isOpen;
    /** Whether only the last results are awaited, because the node shuts down or the session must move. */
    private boolean isLeaving;
    /** Whether pings ask the node to signal when the session can move without failing a call. */
    private boolean wantsToLeave;
    private int probes;
    private Quorate.State state;

    /** Opens the session, or takes it over. The service must answer within {@code openTimeout}. */
    Attachment(Session session, Endpoints.Connection connection, Duration openTimeout) {
        this.session = session;
        this.connection = connection;
        link = session.link;
        carriers = new Carriers(this, connection);
        pings = openStream(connection, OPEN, Streams.UNLIMITED, this::onPromise, error -> {
            if (error != null && id == null && !isOver) link.addresses.onRefusal(error);
            onStreamError(error);
            if (link.state == Quorate.State.CLOSED) disconnected.complete(null);
        });
        disconnected.thenRun(() -> {
            connection.channel().shutdownNow();
            endFeeds();
        });
        var greeting = session.greeting();
        greeting.get(0).addAll(newPing(Clock.now()));
        greeting.forEach(message -> pings.sendMessage(message.bytes()));
        until = Clock.deadline(openTimeout);
        // The periodic check is too coarse for a takeover, during which grants are expiring.
        if (session.isMoving) link.runUnlessDone(opened, openTimeout, () -> fail("no answer in time"));
        long period = Math.min(1_000_000, Clock.micros(link.timeout) / 10);
        ticker = link.loop.scheduleWithFixedDelay(
            () -> Workers.runOrLog(() -> tick(period)), period, period, TimeUnit.MICROSECONDS);
    }

    long age() { return Clock.now() - began; }

    /** Whether new calls and listings may begin here. */
    boolean isUsable() { return isOpen && !isOver && !isLeaving; }

    /** Begins a gRPC call. {@code end} gets the call's error, or null if it succeeds. */
    ClientCall<byte[], byte[]> openStream(Endpoints.Connection carrier, String path, int window,
        Consumer<Fields> onMessage, Consumer<QuorateException> end) {
        var connected = new CompletableFuture<Void>();
        boolean isConnecting = isOpen && carrier.channel().getState(false) != ConnectivityState.READY;
        var call = Streams.start(carrier, path, window, () -> {
            connected.complete(null);
            link.flushSoon();
        }, onMessage, (status, trailers) -> {
            // If the caller gives up, the timer must still find out whether the port is silent.
            if (status.getCode() != Status.Code.CANCELLED) connected.complete(null);
            end.accept(Streams.error(carrier, status, trailers, id == null ? connection.hint() : ""));
        });
        if (isConnecting) {
            link.runUnlessDone(connected, CONNECT_TIME, () -> {
                if (carrier.channel().getState(false) == ConnectivityState.READY) return;
                carriers.report(carrier, Streams.cutOff(carrier, "no connection in time"));
                call.cancel("no connection in time", null);
            });
        }
        return call;
    }

    private QuorateException unavailable(String why) { return Streams.unavailable(connection, why); }

    private static Fields newPing(long now) {
        return new Fields().put(Wire.OPEN_REQUEST_CLOCK, Codec.INT, now);
    }

    private void tick(long period) {
        ping();
        carriers.closeUnused();
        if (batch != null) batch.tick(period);
        checkToken();
    }

    /** Moves the session gracefully to a new connection if the token in the token file has changed. */
    private void checkToken() {
        if (!link.endpoints.hasTokenFile() || !session.isMovable || !tokenCheck.isDone()) return;
        tokenCheck = CompletableFuture.runAsync(() -> {
            if (link.endpoints.hasNewToken(connection)) link.loop.execute(this::askToLeave);
        }, link.threads.chores);
    }

    private void askToLeave() {
        if (wantsToLeave) return;
        wantsToLeave = true;
        ping();
    }

    void ping() {
        long now = Clock.now();
        if (now >= until) fail("no answer in time");
        if (isUsable() && session.isMovable) link.alarm.onPing(this, now);
        if (isOver || !pings.isReady()) return;
        var ping = newPing(now).putAll(Wire.OPEN_REQUEST_HELD, Codec.INT, session.grants.keySet());
        if (wantsToLeave) ping.put(Wire.OPEN_REQUEST_WANTS_TO_LEAVE, Codec.BOOL, true);
        pings.sendMessage(ping.bytes());
    }

    /**
     * Handles a promise: the answer to a ping, which says until when the session and its grants are valid.
     */
    private void onPromise(Fields in) {
        long validUntil = in.one(Wire.OPEN_RESPONSE_UNTIL, Codec.INT);
        // Connecting may have used up most of the first promise.
        if (isOver || id == null && validUntil - Clock.now() < Clock.micros(link.timeout) / 2) return;
        // An older service would silently ignore options.
        if (in.one(Wire.OPEN_RESPONSE_API_VERSION, Codec.INT) < Wire.API_VERSION_MIN) {
            fail(new UpgradeNeededException("the proxy or node at " + connection.address() + " is too old "
                + "for this client: upgrade it to release 1.3 or later", Retry.SAFE));
            return;
        }
        byte[] cluster = in.one(Wire.OPEN_RESPONSE_CLUSTER, Codec.BYTES);
        boolean isRestored = cluster.length > 0 && link.cluster.length > 0 && !Arrays.equals(cluster, link.cluster);
        if (isRestored && id == null && link.addresses.postpone(connection.address())) {
            fail("it has a restored copy of the cluster");
            return;
        }
        if (cluster.length > 0) link.cluster = cluster;
        boolean isMovable = in.one(Wire.OPEN_RESPONSE_IS_MOVABLE, Codec.BOOL);
        if (id == null && session.isMoving) {
            if (isMovable) session.settle(true);
            else session = link.replaceSession(unavailable("the node cannot take the session over"));
        }
        session.isMovable = isMovable;
        session.apiVersion = in.one(Wire.OPEN_RESPONSE_API_VERSION, Codec.INT);
        session.until = until = validUntil;
        var times = in.list(Wire.OPEN_RESPONSE_HELD_UNTIL, Codec.INT).iterator();
        long pingedAt = in.one(Wire.OPEN_RESPONSE_CLOCK, Codec.INT);
        for (long number : in.list(Wire.OPEN_RESPONSE_HELD, Codec.INT)) {
            var held = session.grants.get(number);
            long heldUntil = times.next();
            if (held != null) held.onPromise(pingedAt, heldUntil);
        }
        state = switch (in.one(Wire.OPEN_RESPONSE_STATE, Codec.STR)) {
            case "connected" -> Quorate.State.CONNECTED;
            case "lost" -> Quorate.State.LOST;
            default -> Quorate.State.SUSPENDED;
        };
        String outage = in.one(Wire.OPEN_RESPONSE_OUTAGE, Codec.STR);
        link.unreachableReason = outage.isEmpty() ? carriers.fault : outage;
        if (isOpen) link.enter(state);
        if (in.one(Wire.OPEN_RESPONSE_TROUBLE, Codec.STR).isEmpty()) link.alarm.onAnswer(pingedAt);
        if (in.one(Wire.OPEN_RESPONSE_IS_LEAVING, Codec.BOOL)) leave();
        else if (id == null) begin(in);
    }

    private void begin(Fields promise) {
        id = promise.one(Wire.OPEN_RESPONSE_SESSION, Codec.STR);
        var calls = openBatch(in -> batch.onResults(in), error -> {
            if (isLeaving) fail("the node has stopped");
            else onStreamError(error);
        });
        batch = new Batch(session, calls, session.apiVersion);
        // Empty calls find a balancer that sends some of them to nodes without this session. They would cost a
        // node more than a takeover itself, so a takeover makes them only at a sole address.
        boolean isUrgent = session.isMoving && link.addresses.count() > 1;
        probes = link.endpoints.isDirect && !isUrgent ? PROBES : 0;
        for (int left = probes; left > 0; left--) openBatch(in -> {}, this::onProbeResult).halfClose();
        if (probes == 0) becomeOpen();
    }

    private ClientCall<byte[], byte[]> openBatch(Consumer<Fields> onMessage, Consumer<QuorateException> end) {
        var call = openStream(connection, BATCH, Streams.UNLIMITED, onMessage, end);
        call.sendMessage(new Fields().put(Wire.BATCH_REQUEST_SESSION, Codec.STR, id).bytes());
        return call;
    }

    private void onProbeResult(QuorateException error) {
        if (error != null) onStreamError(error);
        else if (--probes == 0 && !isOver) becomeOpen();
    }

    private void becomeOpen() {
        isOpen = true;
        opened.complete(null);
        link.enter(state);
        link.onOpened();
    }

    /** Sends one message with calls from the queue, if there is room. Returns whether it did. */
    boolean send(Set<Call> queue) {
        if (Clock.now() >= until) ping();
        return isUsable() && batch.send(queue);
    }

    /** Waits for the results of the calls in flight, so that the move fails none of them. */
    private void leave() {
        if (!isOpen) fail("the node is stopping");
        if (!isUsable()) return;
        isLeaving = true;
        link.alarm.stop();
        batch.halfClose();
        var third = link.timeout.dividedBy(3);
        link.runUnlessDone(disconnected, third.compareTo(LEAVE_TIME) < 0 ? third : LEAVE_TIME,
            () -> fail("the node is stopping"));
    }

    /**
     * Handles a refused stream: it has reached another node, or its token is revoked. A movable session
     * leaves gracefully, since the batch stream may still deliver its results.
     */
    void onRefused(QuorateException error) {
        if (session.isMovable && isUsable()) askToLeave();
        else onStreamError(error);
    }

    /** Whether the service has refused a call because it does not know the call's session. */
    static boolean isUnknownSession(QuorateException error) {
        return error instanceof SessionLostException && error.retry == Retry.SAFE;
    }

    /**
     * Handles a failed stream. Does nothing if the node is leaving, since results may still arrive on the
     * batch stream.
     */
    void onStreamError(QuorateException error) {
        if (isOver || isLeaving) return;
        var why = error == null ? unavailable("the session has ended") : error;
        if (link.hasConnected()) why = Streams.asOutage(why); // The URL has worked before.
        if (isUnknownSession(why) && !isOpen && Clock.now() < until) {
            String text = "a balancer at " + connection.address() + " spreads the calls of a session over "
                + "several nodes. Let it hash the header " + Streams.AFFINITY.name() + " or balance "
                + "connections, or list the nodes in the URL";
            // If the balancer has worked before, its hashing is only shifting while nodes come back.
            why = link.hasConnected() ? unavailable(text) : QuorateException.invalid(text);
        }
        fail(why);
    }

    /** Abandons the connection for this reason. */
    void fail(String why) { fail(unavailable(why)); }

    private void fail(QuorateException why) {
        if (isOver) return;
        end(why);
        if (isLeaving && !feeds.isEmpty()) {
            link.runUnlessDone(disconnected, LINGER_TIME, () -> disconnected.complete(null));
        } else {
            disconnected.complete(null);
        }
        link.onFailure(why);
    }

    void onFeedEnded(Feed feed) {
        if (feeds.remove(feed) && feeds.isEmpty() && isOver) disconnected.complete(null);
    }

    void close() {
        if (isOver) {
            disconnected.complete(null);
            return;
        }
        end(Link.closed());
        endFeeds();
        pings.sendMessage(newPing(Clock.now()).put(Wire.OPEN_REQUEST_CLOSE, Codec.BOOL, true).bytes());
        link.runUnlessDone(disconnected, Duration.ofSeconds(id == null ? 0 : 3),
            () -> disconnected.complete(null));
    }

    private void end(QuorateException why) {
        isOver = true;
        opened.complete(null);
        ticker.cancel(false);
        link.alarm.stop();
        if (batch != null) session.interrupt(batch.abandon(), why);
    }

    private void endFeeds() {
        // End the feeds here: gRPC may hold back the end of a stream behind responses that nobody can request
        // any more.
        Link.drain(feeds, feed -> feed.end(
            link.state == Quorate.State.CLOSED ? Link.closed() : unavailable("the session has ended")));
        carriers.closeUnused();
    }
}
