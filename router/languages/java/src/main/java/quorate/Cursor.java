package quorate;

import java.lang.ref.Cleaner;
import java.time.Duration;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.NoSuchElementException;
import java.util.Optional;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/**
 * The items of a listing, which are fetched as they are read. Iterate once, on one thread, and close it if
 * you stop early. {@link Option#timeout} limits each wait. After a timeout, an interrupt or an item that does
 * not fit its type, reading can continue.
 *
 * <p>If the node or proxy fails, {@code tail} and {@code consume} continue after their last entry, and
 * {@code observe} with the current leadership. Other listings start again only if they have returned nothing.
 *
 * <p>Several threads may share a log's consumer if they take turns under a lock. The saved position then does
 * not pass an entry until the thread that got it asks for another one. If a thread hands an entry to another
 * thread, the entry still counts as done when the first thread asks again.
 */
public class Cursor<T> implements Iterable<T>, Iterator<T>, AutoCloseable {
    private static final long PAUSE_MICROS = 100_000;
    final Request request;
    private final Function<Fields, T> read;
    private final long thread = Thread.currentThread().threadId();
    /** The current gRPC call; null between two calls. */
    private Feed feed;
    private volatile Cleaner.Cleanable cancel;
    private Runnable wake = () -> {};
    private QuorateException failure;
    private Fields next;
    /** Whether a consumer's stream waits for the request for its next entry. */
    boolean mustAsk;
    /** For a consumer: maps each thread's id to the index of its last entry, until that thread asks again. */
    final Map<Long, Long> inProgress = new HashMap<>();
    /** Whether a gRPC call has had a response or has broken, so the request itself is not at fault. */
    private boolean hasWorked;
    private long pauseUntil = Long.MIN_VALUE;
    volatile boolean isClosed;
    boolean hasBegun;

    Cursor(Request request, Function<Fields, T> read) {
        this.request = request.checked().turn(Order.Turn.READ_AND_WAIT);
        this.read = read;
    }

    /** The request for the next gRPC call. */
    Request nextRequest() { return request; }

    /** Whether another gRPC call follows one that has ended with this error, or with null. */
    boolean continuesAfter(QuorateException error) { return isOutage(error) && !hasBegun; }

    /**
     * Whether the response has an item for the program. Throws if it shows that the cursor cannot continue.
     */
    boolean hasItem(Fields response) { return true; }

    /** Converts the error that has ended the gRPC call into the error that the program gets. */
    QuorateException translateError(QuorateException error) { return error; }

    /** Called when the cursor has moved past this response. */
    void onPassed(Fields response) { hasBegun = true; }

    /** Called when the program gets the item of this response. */
    void onDelivered(Fields response) {}

    final void onArrival(Runnable action) {
        wake = action;
        if (feed != null) feed.wake = action;
    }

    private void begin() {
        var newFeed = feed = new Feed(nextRequest(), thread, wake);
        var link = request.link;
        long now = Clock.now();
        long pause = Math.max(pauseUntil, now) - now;
        link.loop.schedule(() -> link.order.enter(newFeed), pause, TimeUnit.MICROSECONDS);
        pauseUntil = now + pause + PAUSE_MICROS;
        cancel = Threads.cleaner().register(this, newFeed::cancel);
        if (isClosed) cancel.clean();
    }

    /** Ends the current gRPC call, so that the next one begins. */
    final void endCall(boolean pauses) {
        if (!pauses) pauseUntil = Long.MIN_VALUE;
        cancel.clean();
        feed = null;
    }

    /** Waits for one response, or for the end of the gRPC call. Returns false if neither comes in time. */
    final boolean receive(long deadline) {
        if (failure != null) throw failure;
        // Asking would say that the last entry is done, but the interrupt may have cut its work short.
        if (mustAsk && Thread.currentThread().isInterrupted()) throw QuorateException.interrupted();
        if (feed == null) begin();
        if (mustAsk) feed.ask(buildNextRequest());
        mustAsk = false;
        Feed.Arrival arrival;
        try {
            long now = Clock.now();
            arrival = feed.arrivals.poll(Math.max(deadline, now) - now, TimeUnit.MICROSECONDS);
        } catch (InterruptedException error) {
            throw QuorateException.interrupted();
        }
        if (arrival == null) return false;
        var error = hasWorked ? Streams.asOutage(arrival.error()) : arrival.error();
        hasWorked = true;
        if (arrival.response() != null) {
            feed.makeRoom();
            try {
                if (hasItem(arrival.response())) next = arrival.response();
                else onPassed(arrival.response());
            } catch (QuorateException broken) {
                failure = broken;
                cancel.clean();
            }
        } else if (!isClosed && continuesAfter(error)) {
            endCall(error != null);
        } else if (error == null || isClosed) {
            close();
        } else {
            failure = (QuorateException) translateError(error).fillInStackTrace();
        }
        return true;
    }

    /** Returns the request for a consumer's next entry. */
    private byte[] buildNextRequest() {
        inProgress.remove(Thread.currentThread().threadId());
        Long first = inProgress.values().stream().min(Long::compare).orElse(null);
        return new Fields().putPresent(Wire.CONSUME_FROM, Codec.INT, first).bytes();
    }

    static boolean isOutage(QuorateException error) {
        return error instanceof SessionLostException
            || error instanceof UnavailableException && error.retry != Retry.NEVER;
    }

    /** Waits for the next item until the deadline. Returns whether there is one. */
    final boolean fetch(long deadline) {
        while (next == null && !isClosed) {
            if (!receive(deadline)) return false;
        }
        return next != null;
    }

    /** Waits for the next item. Returns false at the end, and after {@link #close}. */
    @Override
    public final boolean hasNext() {
        boolean hasItem = fetch(Clock.deadline(request.timeout));
        if (!hasItem && !isClosed) throw request.link.timedOut();
        return hasItem;
    }

    @Override
    public final T next() {
        if (!hasNext()) throw new NoSuchElementException();
        var response = next;
        next = null;
        onDelivered(response);
        onPassed(response);
        return response.decode(read);
    }

    /** Returns the next item, or nothing if none comes in this time. */
    public final Optional<T> poll(Duration time) {
        return fetch(Clock.deadline(time)) ? Optional.ofNullable(next()) : Optional.empty();
    }

    @Override
    public final Iterator<T> iterator() { return this; }

    /** The items that are left. Closing the stream closes the cursor. */
    public final Stream<T> stream() {
        return StreamSupport.stream(spliterator(), false).onClose(this::close);
    }

    /**
     * A consumer's spliterator never splits: that would ask for many entries before the first one is done.
     */
    @Override
    public final Spliterator<T> spliterator() {
        var items = Spliterators.spliteratorUnknownSize(this, Spliterator.ORDERED);
        return request.mode != Request.Mode.PULL ? items
            : new Spliterators.AbstractSpliterator<>(Long.MAX_VALUE, Spliterator.ORDERED) {
                @Override
                public boolean tryAdvance(Consumer<? super T> action) { return items.tryAdvance(action); }

                @Override
                public Spliterator<T> trySplit() { return null; }
            };
    }

    /** Reads all items that are left, and closes the cursor. */
    public final List<T> toList() {
        try (var items = stream()) {
            return items.toList();
        }
    }

    /**
     * Passes each item to the listener, in order, as a {@link Quorate.Builder#executor callback}. The future
     * ends with the items, or with the first error, which is also logged. Cancelling it closes the cursor.
     */
    public final CompletableFuture<Void> listen(Consumer<? super T> listener) {
        return listen(listener, ListenerLoop::rethrow);
    }

    /** Like the other {@code listen}, but continues after an item that does not fit its type. */
    public final CompletableFuture<Void> listen(
            Consumer<? super T> listener, Consumer<? super UnreadableException> onUnreadable) {
        boolean isNested = Threads.isInCallback();
        Executor executor = task -> request.link.threads.callBack(task, isNested);
        var future = new ListenerLoop<>(this, executor, listener, onUnreadable).start();
        future.whenComplete((none, error) -> { // Log the error, since few programs check the future.
            if (error instanceof CompletionException && !(error.getCause() instanceof ClientClosedException)) {
                var text = "a listener of " + request.path + " has ended";
                Link.LOG.log(System.Logger.Level.ERROR, text, error.getCause());
            }
        });
        return future;
    }

    /** Ends the iteration. Any thread may call it. */
    @Override
    public final void close() {
        isClosed = true;
        if (cancel != null) cancel.clean();
    }
}
