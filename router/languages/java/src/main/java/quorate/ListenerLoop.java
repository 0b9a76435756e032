package quorate;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/** Passes the items of a cursor to a listener, one at a time. It uses a thread only while items are ready. */
final class ListenerLoop<T> {
    /** After this many items, other callbacks get their turn. */
    private static final int ITEMS_MAX = 32;
    private final CompletableFuture<Void> future = new CompletableFuture<>();
    /** The number of wake-ups that no run has handled yet. While it is above 0, a run is in progress. */
    private final AtomicInteger wakes = new AtomicInteger();
    private final Cursor<T> cursor;
    private final Executor executor;
    private final Consumer<? super T> listener;
    private final Consumer<? super UnreadableException> onUnreadable;
    /** The deadline for the next item. Null until the first run, which may start late. */
    private Long deadline;
    private volatile Future<?> timer;

    ListenerLoop(Cursor<T> cursor, Executor executor, Consumer<? super T> listener) {
        this(cursor, executor, listener, ListenerLoop::rethrow);
    }

    static void rethrow(UnreadableException error) { throw error; }

    ListenerLoop(Cursor<T> cursor, Executor executor, Consumer<? super T> listener,
            Consumer<? super UnreadableException> onUnreadable) {
        this.onUnreadable = onUnreadable;
        this.cursor = cursor;
        this.executor = executor;
        this.listener = listener;
    }

    CompletableFuture<Void> start() {
        future.whenComplete((none, error) -> cursor.close());
        cursor.onArrival(this::wake);
        wake();
        return future;
    }

    private void wake() {
        if (wakes.getAndIncrement() == 0) executor.execute(this::run);
    }

    private void run() {
        int seen = wakes.get();
        if (deadline == null) deadline = Clock.deadline(cursor.request.timeout);
        if (timer != null) timer.cancel(false);
        try {
            for (int items = 0; cursor.fetch(Long.MIN_VALUE); items++) {
                if (items == ITEMS_MAX) {
                    executor.execute(this::run);
                    return;
                }
                deliver();
                cursor.inProgress.clear(); // The entry is done, although another thread may ask for the next.
                deadline = Clock.deadline(cursor.request.timeout);
            }
            if (cursor.isClosed) future.complete(null);
            else if (Clock.now() >= deadline) throw cursor.request.link.timedOut();
            else pause(seen);
        } catch (Throwable error) { // Other languages of the JVM throw checked exceptions from a listener.
            future.completeExceptionally(new CompletionException(error));
        }
    }

    private void deliver() {
        T item;
        try {
            item = cursor.next();
        } catch (UnreadableException error) {
            onUnreadable.accept(error);
            return;
        }
        listener.accept(item);
    }

    private void pause(int seen) {
        if (cursor.request.timeout != null) {
            long left = deadline - Clock.now();
            timer = cursor.request.link.loop.schedule(this::wake, left, TimeUnit.MICROSECONDS);
        }
        if (wakes.addAndGet(-seen) > 0) executor.execute(this::run);
    }
}
