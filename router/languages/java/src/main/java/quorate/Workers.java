package quorate;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadFactory;

/**
 * A bounded pool of threads that never blocks or refuses. It keeps one thread until it is closed, so its
 * tasks also run in a process that can start no more. The pools of the JDK throw then.
 */
final class Workers implements Executor {
    private static final long IDLE_MILLIS = 10_000, PAUSE_MICROS = 1_000_000;
    private final Queue<Runnable> tasks = new ArrayDeque<>();
    private final ThreadFactory factory;
    private final int max;
    private int threads, idle;
    /** Until then it starts no thread, since the system has refused one. */
    private long pauseUntil = Long.MIN_VALUE;
    private boolean isClosed;

    Workers(String name, int max) {
        this.max = max;
        factory = daemons(name);
    }

    /** Starts the thread that it keeps. Throws OutOfMemoryError if the system has none. */
    synchronized void start() {
        factory.newThread(this::work).start();
        threads++;
    }

    /** They get the class loader of this thread, and not that of whichever thread has them started. */
    static ThreadFactory daemons(String name) {
        var loader = Thread.currentThread().getContextClassLoader();
        return work -> {
            var thread = new Thread(null, work, name, 0, false);
            thread.setDaemon(true);
            thread.setContextClassLoader(loader);
            return thread;
        };
    }

    @Override
    public void execute(Runnable task) {
        synchronized (this) {
            tasks.add(task);
            notify();
            if (idle >= tasks.size() || !mayGrow()) return;
            threads++;
        }
        try {
            factory.newThread(this::work).start();
        } catch (OutOfMemoryError noThread) {
            if (!leaveToOthers()) work();
        }
    }

    private boolean mayGrow() { return threads < max && (threads == 0 || Clock.now() >= pauseUntil); }

    /** Whether another task would have to wait for one that runs. */
    synchronized boolean isFull() { return idle <= tasks.size() && !mayGrow(); }

    /** Only a closed pool can lack other threads. Its client has no leases that could be held up. */
    private synchronized boolean leaveToOthers() {
        pauseUntil = Clock.now() + PAUSE_MICROS;
        if (threads == 1 && isClosed) return false;
        threads--;
        return true;
    }

    private void work() {
        for (Runnable task; (task = next()) != null; ) runOrLog(task);
    }

    /** For a thread or a timer that must go on, whatever happens. */
    static void runOrLog(Runnable task) {
        try {
            task.run();
        } catch (Throwable error) { // Other languages of the JVM throw checked exceptions, too.
            try {
                Link.LOG.log(System.Logger.Level.ERROR, "a callback failed", error);
            } catch (OutOfMemoryError noRoomToSayIt) {
                return;
            }
        }
    }

    /** Returns null if the thread is to end. */
    private synchronized Runnable next() {
        for (boolean hasWaited = false; tasks.isEmpty(); hasWaited = true) {
            if (isClosed || hasWaited && idle > 0) {
                threads--;
                return null;
            }
            idle++;
            try {
                wait(IDLE_MILLIS);
            } catch (InterruptedException late) { // It was meant for a task that has ended.
                continue;
            } finally {
                idle--;
            }
        }
        Thread.interrupted(); // The same.
        return tasks.remove();
    }

    /** Its threads end when they have nothing to do. Later tasks still run. */
    synchronized void close() {
        isClosed = true;
        notifyAll();
    }
}
