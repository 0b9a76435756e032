package quorate;

import java.lang.ref.Cleaner;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** The threads of a client. Each kind of work has its own pool, so the program's callbacks delay no lease. */
final class Threads {
    private static final int CALLBACKS_MAX = 64, SPARES_MAX = 16, ALARMS_MAX = 16, CHORES_MAX = 16;
    private static final ThreadLocal<Boolean> IS_CALLBACK = ThreadLocal.withInitial(() -> false);
    private static Cleaner cleaner;

    /** One thread for sessions and calls. It never blocks, and never runs the program's code. */
    final ScheduledThreadPoolExecutor loop =
        new ScheduledThreadPoolExecutor(1, Workers.daemons("quorate-session"));
    /** The threads that notify the program of lost grants and of the session's state. */
    final Workers alarms = new Workers("quorate-alarm", ALARMS_MAX);
    /** The threads that open connections, and decode values that the client needs itself. */
    final Workers chores = new Workers("quorate-chore", CHORES_MAX);
    /** The program's executor; null if it has given none. */
    final Executor userExecutor;
    private final Workers callbacks;
    private final Workers spares = new Workers("quorate-spare", SPARES_MAX);

    Threads(Executor userExecutor) {
        this.userExecutor = userExecutor;
        // The program's executor may block, or run a task at once. One thread feeds it, to keep the order.
        callbacks = new Workers("quorate-callback", userExecutor == null ? CALLBACKS_MAX : 1);
        loop.setRemoveOnCancelPolicy(true);
        try {
            cleaner();
            loop.prestartCoreThread();
            List.of(alarms, chores, callbacks, spares).forEach(Workers::start);
        } catch (OutOfMemoryError error) {
            close();
            throw new UnavailableException("cannot start the client's threads: " + error, Retry.SAFE);
        }
    }

    /**
     * Returns the Cleaner that closes forgotten cursors. It needs a thread, so the first client creates it,
     * before the process may run out of threads.
     */
    static synchronized Cleaner cleaner() {
        if (cleaner == null) cleaner = Cleaner.create();
        return cleaner;
    }

    /**
     * Runs a task that completes a future or calls a listener. The task is {@code nested} if its call was
     * made from a callback. All running callbacks may be waiting for such tasks, so it does not queue behind
     * them.
     */
    void callBack(Runnable task, boolean nested) {
        Runnable marked = () -> {
            IS_CALLBACK.set(true);
            try {
                task.run();
            } finally {
                IS_CALLBACK.remove();
            }
        };
        if (userExecutor != null) callbacks.execute(() -> offer(marked));
        else (nested && callbacks.isFull() ? spares : callbacks).execute(marked);
    }

    private void offer(Runnable task) {
        try {
            userExecutor.execute(task);
        } catch (RuntimeException | OutOfMemoryError refusal) { // The future must end anyway.
            Link.LOG.log(System.Logger.Level.DEBUG, "the executor has refused a callback", refusal);
            task.run();
        }
    }

    static boolean isInCallback() { return IS_CALLBACK.get(); }

    /**
     * Lets the threads exit once they are idle. No pool is shut down, so that late calls still get their
     * error.
     */
    void close() {
        loop.setKeepAliveTime(100, TimeUnit.MILLISECONDS);
        loop.allowCoreThreadTimeOut(true);
        alarms.close();
        chores.close();
        callbacks.close();
        spares.close();
    }
}
