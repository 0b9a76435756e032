package quorate;

import io.grpc.ClientCall;
import java.lang.ref.Cleaner;
import java.time.Duration;
import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.Optional;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/**
 * The items of a listing, which are fetched as they are read. Iterate once, on one thread, and close it if
 * you stop early. {@link Option#timeout} limits each wait. After a timeout, an interrupt or an item that does
 * not fit its type, reading can go on.
 */
public class Cursor<T> implements Iterable<T>, Iterator<T>, AutoCloseable {
    /** A response, or else the end of a gRPC call with its error, if any. */
    private record Arrival(Fields response, QuorateException error) {}

    private static final int WINDOW = 32;
    private static final Cleaner CLEANER = Cleaner.create();
    final Request request;
    private final Function<Fields, T> read;
    /** Does not count, since the files may have changed after it. */
    private final QuorateException oldRefusal;
    private BlockingQueue<Arrival> arrivals;
    /** Acts on the gRPC call, on the loop, unless its connection is gone. Null between two calls. */
    private Consumer<Consumer<ClientCall<byte[], byte[]>>> call;
    private volatile Cleaner.Cleanable cancel;
    private volatile boolean isClosed;
    private Session reading;
    private QuorateException failure;
    private Fields next;
    private boolean mustAsk;
    private long pauseUntil;
    boolean hasBegun;

    Cursor(Request request, Function<Fields, T> read) {
        this.request = request.checked();
        this.read = read;
        oldRefusal = request.link.refusal;
    }

    /** Whether the request may be sent again after its session has ended. */
    boolean resumes() { return !hasBegun; }

    boolean hasItem(Fields response) { return true; }

    /** The reader is done with this response. */
    void passed(Fields response) { hasBegun = true; }

    private void begin(long deadline) {
        var session = reading = Link.await(request.link.ready, deadline);
        // gRPC must not refer to the cursor, or a forgotten one would never be cleaned.
        var queue = arrivals = new LinkedBlockingQueue<>();
        var begun = session.stream(request.path, WINDOW,
            response -> queue.add(new Arrival(response, null)), error -> queue.add(new Arrival(null, error)));
        begun.sendMessage(request.bytes(session));
        if (request.mode != Request.Mode.PULL) begun.halfClose();
        call = action -> session.link.loop.execute(() -> {
            if (!session.isOver) action.accept(begun);
        });
        var own = call;
        cancel = CLEANER.register(this, () -> own.accept(it -> it.cancel("closed", null)));
        if (isClosed) cancel.clean();
    }

    /** Waits for one response, or for the end of the gRPC call. */
    final void receive(long deadline) {
        if (failure != null) throw failure;
        Arrival arrival;
        try {
            if (call == null) {
                TimeUnit.MICROSECONDS.sleep(Math.min(pauseUntil, deadline) - Link.now());
                pauseUntil = Link.now() + 100_000;
                var refusal = request.link.refusal;
                if (request.link.ready.isDone()) begin(deadline);
                else if (Link.now() >= deadline) throw request.link.timedOut();
                else if (refusal != null && refusal != oldRefusal) throw refusal.copy();
                return;
            }
            if (mustAsk) call.accept(it -> it.sendMessage(new byte[0]));
            mustAsk = false;
            arrival = arrivals.poll(Math.min(deadline - Link.now(), 1_000_000), TimeUnit.MICROSECONDS);
        } catch (InterruptedException error) {
            throw QuorateException.interrupted();
        }
        if (arrival == null) {
            if (Link.now() >= deadline && !reading.isOver) throw QuorateException.timedOut();
            if (!reading.isOver) return;
            // gRPC may withhold the call's end behind responses that can no longer be asked for.
            arrival = new Arrival(null, new UnavailableException("the session has ended", Retry.SAFE));
        }
        var error = arrival.error;
        if (arrival.response != null) {
            call.accept(it -> it.request(1));
            if (hasItem(arrival.response)) next = arrival.response;
            else passed(arrival.response);
        } else if (error == null) {
            close();
        } else if ((error instanceof UnavailableException || error instanceof SessionLostException)
            && resumes()) {
            cancel.clean();
            call = null;
        } else {
            failure = (QuorateException) error.fillInStackTrace();
        }
    }

    static long deadline(Duration time) {
        return Link.now() + Link.micros(time == null ? Quorate.FOREVER : time);
    }

    private boolean fetch(Duration time) {
        for (long deadline = deadline(time); next == null && !isClosed; ) receive(deadline);
        return next != null;
    }

    /** Waits for the next item. Returns false at the end, and after {@link #close}. */
    @Override
    public final boolean hasNext() { return fetch(request.timeout); }

    @Override
    public final T next() {
        if (!hasNext()) throw new NoSuchElementException();
        var response = next;
        next = null;
        mustAsk = request.mode == Request.Mode.PULL;
        passed(response);
        return response.decode(read);
    }

    /** Returns the next item, or nothing if none comes in this time. */
    public final Optional<T> poll(Duration time) {
        try {
            return fetch(time) ? Optional.ofNullable(next()) : Optional.empty();
        } catch (TimedOutException none) {
            return Optional.empty();
        }
    }

    @Override
    public final Iterator<T> iterator() { return this; }

    /** The items that are left. Closing the stream closes the cursor. */
    public final Stream<T> stream() {
        return StreamSupport.stream(Spliterators.spliteratorUnknownSize(this, Spliterator.ORDERED), false)
            .onClose(this::close);
    }

    /** Reads all items that are left, and closes the cursor. */
    public final List<T> toList() {
        try (var items = stream()) {
            return items.toList();
        }
    }

    /**
     * Passes each item to the listener, in order, on a thread of its own. The future ends with the items, or
     * with the first error. Cancelling it closes the cursor.
     */
    public final CompletableFuture<Void> listen(Consumer<? super T> listener) {
        var future = CompletableFuture.runAsync(() -> forEach(listener), Link.CALLBACKS);
        future.whenComplete((none, error) -> close());
        return future;
    }

    /** Ends the iteration. Any thread may call it. */
    @Override
    public final void close() {
        isClosed = true;
        if (cancel != null) cancel.clean();
    }
}
