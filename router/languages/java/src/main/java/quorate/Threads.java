package quorate;

import java.lang.ref.Cleaner;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** The threads of a client. Each kind of work has its own, so the program's callbacks delay no lease. */
final class Threads {
    private static final int CALLBACKS_MAX = 64, SPARES_MAX = 16, ALARMS_MAX = 16, CHORES_MAX = 16;
    private static final ThreadLocal<Boolean> IS_CALLBACK = ThreadLocal.withInitial(() -> false);
    private static Cleaner cleaner;

    /** One thread for sessions and calls. It never blocks, and never runs the program's code. */
    final ScheduledThreadPoolExecutor loop =
        new ScheduledThreadPoolExecutor(1, Workers.daemons("quorate-session"));
    /** Tell the program of lost grants and of the session's state. */
    final Workers alarms = new Workers("quorate-alarm", ALARMS_MAX);
    /** Open connections, and decode values that the client needs itself. */
    final Workers chores = new Workers("quorate-chore", CHORES_MAX);
    /** The program's executor; null if it has given none. */
    final Executor given;
    private final Workers callbacks;
    private final Workers spares = new Workers("quorate-spare", SPARES_MAX);

    Threads(Executor given) {
        this.given = given;
        // The program's executor may block, or run a task at once. One thread feeds it, to keep the order.
        callbacks = new Workers("quorate-callback", given == null ? CALLBACKS_MAX : 1);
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

    /** For cursors. It has a thread, so the first client makes it, before threads may run out. */
    static synchronized Cleaner cleaner() {
        if (cleaner == null) cleaner = Cleaner.create();
        return cleaner;
    }

    /**
     * Completes a future, or runs a listener. It is {@code nested} if a callback has made its call. That one
     * may be waiting for it, and so may all others, so it does not queue behind them.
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
        if (given != null) callbacks.execute(() -> offer(marked));
        else (nested && callbacks.isFull() ? spares : callbacks).execute(marked);
    }

    private void offer(Runnable task) {
        try {
            given.execute(task);
        } catch (RuntimeException | OutOfMemoryError refusal) { // The future must end anyway.
            Link.LOG.log(System.Logger.Level.DEBUG, "the executor has refused a callback", refusal);
            task.run();
        }
    }

    static boolean isInCallback() { return IS_CALLBACK.get(); }

    /** Nothing is shut down, so that late calls get their error. Threads end when they are idle. */
    void close() {
        loop.setKeepAliveTime(100, TimeUnit.MILLISECONDS);
        loop.allowCoreThreadTimeOut(true);
        alarms.close();
        chores.close();
        callbacks.close();
        spares.close();
    }
}
