package quorate;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadFactory;

/**
 * A bounded pool of threads that never blocks or refuses. It keeps one thread until it is closed, so its
 * tasks also run in a process that cannot start more threads. The JDK's pools would throw in that case.
 */
final class Workers implements Executor {
    private static final long IDLE_MILLIS = 10_000, PAUSE_MICROS = 1_000_000;
    private final Queue<Runnable> tasks = new ArrayDeque<>();
    private final ThreadFactory factory;
    private final int max;
    private int threads, idle;
    /** The pool starts no thread until this time, since the system has refused one. */
    private long pauseUntil = Long.MIN_VALUE;
    private boolean isClosed;

    Workers(String name, int max) {
        this.max = max;
        factory = daemons(name);
    }

    /** Starts the pool's permanent thread. Throws OutOfMemoryError if the system refuses it. */
    synchronized void start() {
        factory.newThread(this::work).start();
        threads++;
    }

    /**
     * Returns a factory of daemon threads. They get the class loader of the current thread, not that of the
     * thread that later starts them.
     */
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
            if (!onStartFailed()) work();
        }
    }

    private boolean mayGrow() { return threads < max && (threads == 0 || Clock.now() >= pauseUntil); }

    /** Whether another task would have to wait for one that runs. */
    synchronized boolean isFull() { return idle <= tasks.size() && !mayGrow(); }

    /**
     * Handles a failure to start a thread. Returns false if no other thread can run the task, so the caller
     * must. That happens only in a closed pool, whose client has no leases that could be delayed.
     */
    private synchronized boolean onStartFailed() {
        pauseUntil = Clock.now() + PAUSE_MICROS;
        if (threads == 1 && isClosed) return false;
        threads--;
        return true;
    }

    private void work() {
        for (Runnable task; (task = next()) != null; ) runOrLog(task);
    }

    /** Runs a task and logs whatever it throws, for a thread or a timer that must keep running. */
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

    /** Waits for the next task. Returns null if the thread must exit. */
    private synchronized Runnable next() {
        for (boolean hasWaited = false; tasks.isEmpty(); hasWaited = true) {
            if (isClosed || hasWaited && idle > 0) {
                threads--;
                return null;
            }
            idle++;
            try {
                wait(IDLE_MILLIS);
            } catch (InterruptedException late) { // The interrupt was meant for a task that has ended.
                continue;
            } finally {
                idle--;
            }
        }
        Thread.interrupted(); // Clears an interrupt that was meant for a task that has ended.
        return tasks.remove();
    }

    /** Lets the threads exit when they have nothing to do. Later tasks still run. */
    synchronized void close() {
        isClosed = true;
        notifyAll();
    }
}
