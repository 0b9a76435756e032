package quorate;

import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.ConnectivityState;
import io.grpc.Context;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.netty.shaded.io.netty.handler.codec.http2.Http2Exception;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.ConnectException;
import java.net.UnknownHostException;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/** One session, on a connection of its own: its pings, its batch stream and its grants. Runs on the loop. */
final class Session {
    static final int MESSAGE_BYTES = 2 << 20;
    private static final int UNDER_WAY_BYTES = 32 << 20, TAKING_BYTES = 20 << 20;
    /** gRPC keeps what it cannot send yet in direct memory, of which a process may have only 10 MB. */
    private static final int UNSENT_BYTES = 2 << 20;
    /** Longer than a failover. Calls are held back only while others move. */
    private static final long STALL_MICROS = 5_000_000;
    private static final long OPENING_MICROS = 5_000_000;
    /** For an attempt whose failure would fail connect(). A busy JVM takes seconds just to load gRPC. */
    private static final long ONLY_OPENING_MICROS = 20_000_000;
    /** A balancer that picks one of two nodes at random passes them once in 256 times. */
    private static final int PROBES = 8;
    /** As in Go. gRPC would wait for ever at a port that takes the connection and stays silent. */
    private static final Duration CONNECT_TIME = Duration.ofSeconds(20);
    private static final String OPEN = "/quorate.v1.SessionService/Open";
    private static final String BATCH = "/quorate.v1.SessionService/Batch";
    private static final Metadata.Key<byte[]> ERROR =
        Metadata.Key.of("quorate-error-bin", Metadata.BINARY_BYTE_MARSHALLER);
    private static final Metadata.Key<String> AUTHORIZATION =
        Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
    /** It is the same in all calls of a session. */
    private static final Metadata.Key<String> AFFINITY =
        Metadata.Key.of("quorate-affinity", Metadata.ASCII_STRING_MARSHALLER);
    private static final MethodDescriptor.Marshaller<byte[]> BYTES = new MethodDescriptor.Marshaller<>() {
        @Override
        public InputStream stream(byte[] data) { return new ByteArrayInputStream(data); }

        @Override
        public byte[] parse(InputStream in) {
            try {
                return in.readAllBytes();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    };

    final Link link;
    final Map<Long, Held> grants = new ConcurrentHashMap<>();
    final CompletableFuture<Void> disconnected = new CompletableFuture<>();
    final Set<Feed> feeds = new LinkedHashSet<>();
    final Carriers carriers;
    private final Endpoints.Connection connection;
    private final Map<Long, Call> sent = new LinkedHashMap<>();
    private final ClientCall<byte[], byte[]> pings;
    private final Future<?> ticker;
    private ClientCall<byte[], byte[]> batch;
    private long until, lastId, weight, taking, unsent, apiVersion;
    /** The time since a call in {@code weight} was answered, or that was low. */
    private long stalled;
    volatile boolean isOver;
    /** Null until the service has answered. */
    String id;
    /** Whether it has become ready for calls. */
    boolean isOpen;
    private int probes;
    private Quorate.State state;

    Session(Link link, Endpoints.Connection connection) {
        this.link = link;
        this.connection = connection;
        carriers = new Carriers(this, connection);
        pings = stream(connection, OPEN, Integer.MAX_VALUE, this::promised, error -> {
            broke(error);
            disconnected.complete(null);
        });
        disconnected.thenRun(connection.channel()::shutdownNow);
        pings.sendMessage(clock().addAll(link.greeting).bytes());
        boolean isOnlyAttempt = !link.hasConnected() && link.endpoints.count() == 1;
        until = Clock.now() + (isOnlyAttempt ? ONLY_OPENING_MICROS : OPENING_MICROS);
        long period = Math.min(1_000_000, Clock.micros(link.timeout) / 10);
        ticker = link.loop.scheduleWithFixedDelay(
            () -> Workers.runOrLog(() -> tick(period)), period, period, TimeUnit.MICROSECONDS);
    }

    /** Begins a gRPC call. {@code end} gets null if it ends well. */
    ClientCall<byte[], byte[]> stream(Endpoints.Connection carrier, String path, int window,
        Consumer<Fields> each, Consumer<QuorateException> end) {
        var method = MethodDescriptor.newBuilder(BYTES, BYTES).setFullMethodName(path.substring(1))
            .setType(MethodDescriptor.MethodType.BIDI_STREAMING).build();
        // A call takes its deadline from the thread's context, which tracing agents pass on to other threads.
        var context = Context.ROOT.attach();
        ClientCall<byte[], byte[]> call;
        try {
            call = carrier.channel().newCall(method, CallOptions.DEFAULT);
        } finally {
            Context.ROOT.detach(context);
        }
        var headers = new Metadata();
        headers.put(AFFINITY, connection.affinity());
        if (connection.secret() != null) headers.put(AUTHORIZATION, "Bearer " + connection.secret());
        var connected = new CompletableFuture<Void>();
        if (isOpen && carrier.channel().getState(false) != ConnectivityState.READY) {
            link.unless(connected, CONNECT_TIME, () -> {
                if (carrier.channel().getState(false) == ConnectivityState.READY) return;
                carriers.report(carrier, cutOff(carrier, "no connection in time"));
                call.cancel("no connection in time", null);
            });
        }
        call.start(new ClientCall.Listener<>() {
            private int received;

            @Override
            public void onMessage(byte[] data) {
                if (window == Integer.MAX_VALUE && ++received % 1024 == 0) call.request(1024);
                each.accept(Fields.parse(data, Session.this));
            }

            @Override
            public void onReady() {
                connected.complete(null);
                link.flushSoon();
            }

            @Override
            public void onClose(Status status, Metadata trailers) {
                // If the caller gives up, the timer must still find out whether the port is silent.
                if (status.getCode() != Status.Code.CANCELLED) connected.complete(null);
                byte[] error = trailers.get(ERROR);
                String why = reason(status);
                if (error != null) end.accept(QuorateException.of(Fields.parse(error, null)));
                else if (status.getCode() == Status.Code.UNIMPLEMENTED) end.accept(QuorateException.invalid(
                    why));
                else if (status.getCode() == Status.Code.RESOURCE_EXHAUSTED) end.accept(unavailable(why));
                else end.accept(status.isOk() ? null : cutOff(carrier, why));
            }
        }, headers);
        call.request(window);
        return call;
    }

    private String reason(Status status) {
        var cause = status.getCause();
        while (cause != null && cause.getCause() != null) cause = cause.getCause();
        boolean isHangUp = cause == null || cause instanceof GeneralSecurityException
            || cause instanceof Http2Exception
            || cause instanceof IOException && !(cause instanceof ConnectException)
                && !(cause instanceof UnknownHostException);
        return String.valueOf(status.getDescription()).split("\n", 2)[0] + (cause == null ? "" : ": " + cause)
            + (id == null && isHangUp ? connection.hint() : "");
    }

    private QuorateException unavailable(String why) {
        return new UnavailableException(connection.address() + ": " + why, Retry.SAFE);
    }

    private static QuorateException cutOff(Endpoints.Connection carrier, String why) {
        var error = new UnavailableException(carrier.address() + ": " + why, Retry.SAFE);
        error.isOfTransport = true;
        return error;
    }

    private static Fields clock() {
        return new Fields().put(Wire.OPEN_REQUEST_CLOCK, Codec.INT, Clock.now());
    }

    /** It counts ticks rather than read the clock, so that a pause of the program is no stall. */
    private void tick(long period) {
        ping();
        carriers.closeUnused();
        stalled = weight > UNDER_WAY_BYTES / 2 ? stalled + period : 0;
        if (stalled > STALL_MICROS) link.flushSoon();
    }

    void ping() {
        if (Clock.now() >= until) broke(unavailable("no answer in time"));
        if (isOver || !pings.isReady()) return;
        pings.sendMessage(clock().putAll(Wire.OPEN_REQUEST_HELD, Codec.INT, grants.keySet()).bytes());
    }

    private void promised(Fields in) {
        long time = in.one(Wire.OPEN_RESPONSE_UNTIL, Codec.INT);
        // Connecting may have used up most of the first promise.
        if (isOver || id == null && time - Clock.now() < Clock.micros(link.timeout) / 2) return;
        until = time;
        var times = in.list(Wire.OPEN_RESPONSE_HELD_UNTIL, Codec.INT).iterator();
        long pingedAt = in.one(Wire.OPEN_RESPONSE_CLOCK, Codec.INT);
        for (long number : in.list(Wire.OPEN_RESPONSE_HELD, Codec.INT)) {
            var held = grants.get(number);
            long heldUntil = times.next();
            if (held != null) held.promised(pingedAt, heldUntil);
        }
        state = switch (in.one(Wire.OPEN_RESPONSE_STATE, Codec.STR)) {
            case "connected" -> Quorate.State.CONNECTED;
            case "lost" -> Quorate.State.LOST;
            default -> Quorate.State.SUSPENDED;
        };
        String outage = in.one(Wire.OPEN_RESPONSE_OUTAGE, Codec.STR);
        link.unreached = outage.isEmpty() ? carriers.fault : outage;
        if (isOpen) link.enter(state);
        if (id != null) return;
        id = in.one(Wire.OPEN_RESPONSE_SESSION, Codec.STR);
        apiVersion = in.one(Wire.OPEN_RESPONSE_API_VERSION, Codec.INT);
        batch = openBatch(this::broke);
        // Empty calls find a balancer that sends some of them to nodes without this session.
        probes = link.endpoints.isDirect ? PROBES : 0;
        for (int left = probes; left > 0; left--) openBatch(this::probed).halfClose();
        if (probes == 0) becomeOpen();
    }

    private ClientCall<byte[], byte[]> openBatch(Consumer<QuorateException> end) {
        var call = stream(connection, BATCH, Integer.MAX_VALUE, this::answered, end);
        call.sendMessage(new Fields().put(Wire.BATCH_REQUEST_SESSION, Codec.STR, id).bytes());
        return call;
    }

    private void probed(QuorateException error) {
        if (error != null) broke(error);
        else if (--probes == 0 && !isOver) becomeOpen();
    }

    private void becomeOpen() {
        isOpen = true;
        link.enter(state);
        link.opened();
    }

    /** Sends one message with calls from the queue, if there is room. Returns whether it did. */
    boolean send(Set<Call> queue) {
        if (Clock.now() >= until) ping();
        if (isOver || !isOpen) return false;
        if (batch.isReady()) unsent = 0;
        var message = new Fields();
        int size = 0;
        for (var calls = queue.iterator(); calls.hasNext(); calls.remove()) {
            var call = calls.next();
            if (call.request.needs.apiVersion() > apiVersion) {
                call.finish(call.request.needs.unmet());
                continue;
            }
            if (call.waits() && taking > TAKING_BYTES) {
                var text = "too many calls wait to take, acquire or see a change";
                call.finish(new OverloadedException(text, Retry.SAFE));
                continue;
            }
            boolean isHeldBack = weight > UNDER_WAY_BYTES && call.request.session == null;
            if (isHeldBack && stalled > STALL_MICROS) {
                var text = "too many calls wait for the cluster, which answers none of them; give calls a "
                    + "timeout, or make fewer at once";
                call.finish(new OverloadedException(text, Retry.SAFE));
                continue;
            }
            if (isHeldBack || size + call.weight() > MESSAGE_BYTES || unsent > UNSENT_BYTES) break;
            size += call.weight();
            unsent += call.bytes().length;
            if (call.waits()) taking += call.weight();
            else weight += call.weight();
            call.session = this;
            sent.put(call.id = ++lastId, call);
            message.put(Wire.BATCH_REQUEST_CALLS, Codec.FIELDS,
                call(call.request.path, call.bytes()).put(Wire.CALL_ID, Codec.INT, call.id));
        }
        if (size > 0) batch.sendMessage(message.bytes());
        return size > 0;
    }

    static Fields call(String path, byte[] request) {
        return new Fields().put(Wire.CALL_METHOD, Codec.STR, path)
            .put(Wire.CALL_REQUEST, Codec.BYTES, request);
    }

    void giveUp(long callId) {
        var call = new Fields().put(Wire.CALL_ID, Codec.INT, callId);
        batch.sendMessage(new Fields().put(Wire.BATCH_REQUEST_CALLS, Codec.FIELDS, call).bytes());
    }

    private void answered(Fields in) {
        for (var one : in.list(Wire.BATCH_RESPONSE_RESULTS, Codec.FIELDS)) {
            var call = sent.remove(one.one(Wire.RESULT_ID, Codec.INT));
            if (call == null) continue;
            if (call.waits()) taking -= call.weight();
            else weight -= call.weight();
            var error = one.optional(Wire.RESULT_ERROR, Codec.ERROR);
            if (!call.waits() && !(error instanceof CancelledException)) stalled = 0;
            call.answered(one.one(Wire.RESULT_RESPONSE, Codec.BYTES), error);
        }
        link.flushSoon();
    }

    /** Whether the service has refused a call since it does not have its session. */
    static boolean isUnknown(QuorateException error) {
        return error instanceof SessionLostException && error.retry == Retry.SAFE;
    }

    void broke(QuorateException error) {
        if (isOver) return;
        var why = error == null ? unavailable("the session has ended") : error;
        if (isUnknown(why) && !isOpen && Clock.now() < until) {
            String text = "a balancer at " + connection.address() + " spreads the calls of a session over "
                + "several nodes. Let it hash the header " + AFFINITY.name() + " or balance connections, or "
                + "list the nodes in the URL";
            // If it has worked before, its hash only moves while nodes return.
            why = link.hasConnected() ? unavailable(text) : QuorateException.invalid(text);
        }
        end(why);
        disconnected.complete(null);
        link.failed(why);
    }

    void close(QuorateException why) {
        end(why);
        pings.sendMessage(clock().put(Wire.OPEN_REQUEST_CLOSE, Codec.BOOL, true).bytes());
        link.unless(disconnected, Duration.ofSeconds(id == null ? 0 : 3), () -> disconnected.complete(null));
    }

    private void end(QuorateException why) {
        isOver = true;
        ticker.cancel(false);
        grants.values().forEach(Held::isLost);
        sent.values().forEach(call -> call.cutOff(why));
        sent.clear();
        // gRPC may withhold the end of such a call behind responses that can no longer be asked for.
        Link.drain(feeds, feed -> feed.end(why instanceof ClientClosedException
            ? why.copy() : unavailable("the session has ended")));
        carriers.closeUnused();
    }
}
