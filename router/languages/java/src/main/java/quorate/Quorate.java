package quorate;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;

/**
 * A client of a cluster. One is enough for a program.
 *
 * <pre>{@code
 * try (var client = Quorate.connect("quorate://db1:7400");
 *      var grant = client.lock("report").acquire()) {
 *     grant.onLost(Thread.currentThread()::interrupt);
 *     client.map("users", String.class, User.class).put("alice", new User(3));
 *     if (grant.isValid()) write(grant.token());
 * }
 * }</pre>
 */
public final class Quorate extends Primitives implements AutoCloseable {
    /** A time that never ends. */
    public static final Duration FOREVER = ChronoUnit.FOREVER.getDuration();
    static final String TRANSACT = "/quorate.v1.ClientService/Transact";
    static final String REACH = "/quorate.v1.ClientService/Reach";

    /** The state of a client's session. */
    public enum State {
        /** The cluster answers. */
        CONNECTED,
        /**
         * The cluster does not answer, or the session is moving to another node. Calls wait, and grants last
         * until their leases end.
         */
        SUSPENDED,
        /** The grants are lost. The client continues with a new session. */
        LOST,
        /** The client is closed. */
        CLOSED
    }

    private final Link link;

    private Quorate(Link link) {
        super(new Request.Target(link, new byte[0], Map.of(), null));
        this.link = link;
    }

    /** Connects as the environment variables {@code QUORATE_URL} and {@code QUORATE_PROXY} say. */
    public static Quorate connect() { return builder().connect(); }

    /** Connects to a {@link Builder#url URL}. Throws {@link UnavailableException} if no service answers. */
    public static Quorate connect(String url) { return builder().url(url).connect(); }

    /** Returns a builder for a client with other settings. */
    public static Builder builder() { return new Builder(); }

    /**
     * The session's state as of the latest ping, so a new client may be SUSPENDED for a second.
     * {@link #reach} asks the cluster itself. Only {@link Held#isValid} says whether a grant may be used.
     */
    public State state() { return link.state; }

    /** Calls the listener with each later state, in order, on another thread. */
    public void onState(Consumer<State> listener) { link.listeners.add(listener); }

    /** Opens primitives that are stored together, so that one transaction can change them all. */
    public Primitives together(String key) {
        return new Primitives(new Request.Target(link, new byte[0], Map.of("together", key), null));
    }

    /**
     * Makes up to 64 calls atomically: all of them take effect, or none. Their primitives are
     * {@link #together}, or they use one primitive without partitions. Throws {@link NotAppliedException} if
     * a step fails, or if its condition does not hold.
     *
     * <pre>{@code
     * Step<Long> count = counter.step().increment();
     * long done = client.transact(task.step().complete(), count).get(count);
     * }</pre>
     */
    public Results transact(Step<?>... steps) { return transact(List.of(steps)); }

    /**
     * Runs a transaction like {@link #transact(Step...)}, with {@link Option#timeout} or
     * {@link Option#acrossGroups}. The latter allows any primitives of one namespace.
     */
    public Results transact(List<? extends Step<?>> steps, Option... options) {
        return transaction(List.copyOf(steps), options).call();
    }

    /** Starts a transaction like {@link #transact(List, Option...)}, and returns a future for its results. */
    public CompletableFuture<Results> transactAsync(List<? extends Step<?>> steps, Option... options) {
        try {
            return transaction(List.copyOf(steps), options).start();
        } catch (NotAppliedException error) {
            return CompletableFuture.failedFuture(error);
        }
    }

    private Step<Results> transaction(List<Step<?>> steps, Option... options) {
        var txn = new Request(target, TRANSACT, Request.Mode.TAKE, options);
        Wire.putTransactOptions(txn);
        txn.steps = steps.stream().map(step -> step.request).toList();
        txn.places = steps.stream().flatMap(step -> step.request.places.stream()).distinct().toList();
        for (int index = 0; index < steps.size(); index++) {
            var step = steps.get(index);
            var request = step.request;
            if (request.link != link) throw QuorateException.invalid("a step belongs to another client");
            if (request.timeout != null) {
                throw QuorateException.invalid("pass the timeout to transact, not to a step");
            }
            if (step.parts.size() > 1) {
                throw new TooLargeException("a step has too many members", Retry.NEVER);
            }
            if (request.session != null && request.session.isOver) {
                var error = new NotAppliedException("a step's grant is lost; none took effect", Retry.NEVER);
                error.index = index;
                throw error;
            }
            if (request.session != null) txn.session = request.session;
            for (var sought : request.comparisons) { // Skip searches that need a listing, which may be long.
                if (!sought.reader().lists()) txn.comparisons.add(sought.inStep(index));
            }
            txn.require(request.needs);
            txn.ended.addAll(request.ended);
            txn.limited.putAll(request.limited);
            txn.fields.put(Wire.STEPS, Codec.FIELDS, Batch.call(request.path, step.parts.get(0).bytes()));
        }
        return txn.step(in -> new Results(steps, in.list(Wire.RESULT, Codec.FIELDS)));
    }

    /**
     * Ends the session. Grants that are still held count as lost. Others can get them at once, or after a
     * lock's delay.
     */
    @Override
    public void close() { link.close(); }

    /** The settings of a client. */
    public static final class Builder {
        String url, namespace, name, program, proxy, secret, token;
        Duration timeout = Duration.ofSeconds(10);
        Consumer<ObjectMapper> jackson = mapper -> {};
        Executor executor;

        private Builder() {}

        private Builder with(Runnable change) {
            change.run();
            return this;
        }

        /**
         * The cluster; by default {@code QUORATE_URL}. {@code quorate://HOST:PORT,HOST:PORT/NAMESPACE} goes
         * through a proxy, and {@code quorate+grpc://} to the nodes' gRPC ports. For TLS, write
         * {@code quorates}, and add {@code ?ca=FILE&cert=FILE&key=FILE}.
         *
         * <p>A direct client tries all addresses of each host name. If its node stops or fails, the session
         * moves to another node with its grants. A write that is in flight when the node fails throws
         * {@link OutcomeUnknownException}.
         */
        public Builder url(String url) { return with(() -> this.url = url); }

        /**
         * The namespace of all primitives, in place of the URL's. Unlike the other clients, this one strips
         * spaces around a URL.
         */
        public Builder namespace(String namespace) { return with(() -> this.namespace = namespace); }

        /** The name of the session that operators see. */
        public Builder name(String name) { return with(() -> this.name = name); }

        /** How long a frozen or disconnected program keeps its grants: 0.5 to 3600 seconds, by default 10. */
        public Builder sessionTimeout(Duration timeout) {
            if (Clock.micros(timeout) < 500_000 || timeout.compareTo(Duration.ofHours(1)) > 0) {
                throw QuorateException.invalid("a session's timeout is 0.5 to 3600 seconds, not " + timeout);
            }
            return with(() -> this.timeout = timeout);
        }

        /**
         * The program {@code quorate} that runs the proxy; by default {@code QUORATE_PROGRAM}, or on the
         * path.
         */
        public Builder program(String program) { return with(() -> this.program = program); }

        /**
         * Uses a proxy that is already running; by default {@code QUORATE_PROXY} and
         * {@code QUORATE_PROXY_SECRET}.
         */
        public Builder proxy(String address, String secret) {
            this.secret = secret;
            return with(() -> proxy = address);
        }

        /**
         * The user's token; by default {@code QUORATE_TOKEN}. A proxy that is already running uses its own.
         */
        public Builder token(String token) { return with(() -> this.token = token); }

        /** Adjusts how Jackson converts values, as by a module or a naming strategy. */
        public Builder jackson(Consumer<ObjectMapper> adjust) { return with(() -> jackson = adjust); }

        /**
         * Runs the callbacks: it completes futures, and calls the listeners of cursors. By default the client
         * has up to 80 threads for them. With one thread, the futures of one thread's writes to one partition
         * complete in order. If the executor refuses a callback, the client runs it; it must not drop any.
         * Leases do not depend on it, and the client does not shut it down. Close the client first.
         *
         * <p>Of the 80 threads, 16 are reserved for calls that callbacks make. So a callback may make
         * blocking calls, and wait for the futures of its own calls. With your own executor, waiting for a
         * future of {@code thenCompose} or {@code allOf} needs a free thread there.
         */
        public Builder executor(Executor executor) { return with(() -> this.executor = executor); }

        /**
         * Opens the session. Throws {@link UnavailableException} if no proxy or node answers. A single
         * address has 20 seconds to answer; each of several has 5.
         */
        public Quorate connect() { return new Quorate(new Link(this)); }
    }
}
