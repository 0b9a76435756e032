package quorate;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/** Something that the session holds under a lease, such as a lock, a leadership or a task. */
public abstract class Held implements AutoCloseable {
    final Session session;
    final long number;
    /** The ticket with which another node can take the grant over. */
    final byte[] ticket;
    /** For a membership: whether a message may have been lost with a node. Only the loop uses it. */
    boolean isReceiving;
    /**
     * Whether it is a lock with a delay. Once it is lost, the client leaves it to the service, which applies
     * the delay.
     */
    volatile boolean hasDelay;
    final Request.Target target;
    /** A private lock, since the program may lock {@code this} for as long as it likes. */
    private final Object lock = new Object();
    private final List<Runnable> listeners = new ArrayList<>();
    private boolean isLost, isEnded;
    /** Whether the service took the grant away before its time had run out. */
    private boolean isRevoked;
    /**
     * The numbers of calls in progress: transactions that would end the grant, and calls that limit its time.
     */
    private int suspensions, limits;
    /**
     * {@code until} is the expiry time, and {@code cap} its upper limit. Answers to pings sent up to
     * {@code limitedAt} may not reflect that limit.
     */
    private long until, cap = Long.MAX_VALUE, limitedAt;
    private long resumedAt;
    private Future<?> timer;

    Held(Session session, long number, long until, byte[] ticket) {
        this.ticket = ticket;
        this.session = session;
        this.number = number;
        byte[] bytes = new Fields().put(Wire.HELD_TARGET_HELD, Codec.INT, number).bytes();
        target = new Request.Target(session.link, bytes, Map.of(), this);
        synchronized (lock) {
            session.grants.put(number, this);
            session.claims.onDecoded(number);
            setExpiry(until);
        }
    }

    /** Releases the grant. Returns false if it was already lost or released. */
    public abstract boolean release(Option... options);

    /** Whether the program may rely on the grant at this moment. Check before each use. */
    public final boolean isValid() { return !remaining().isZero(); }

    /**
     * How long no other client can get the grant, even if nothing renews the lease. Zero if it is not valid.
     */
    public final Duration remaining() {
        synchronized (lock) {
            long left = isLost() || isEnded || suspensions > 0 ? 0 : until - Clock.now();
            return Duration.of(Math.max(0, left), ChronoUnit.MICROS);
        }
    }

    /** Whether the grant ended before the program released it. A lost grant stays lost. */
    public final boolean isLost() {
        synchronized (lock) {
            if (!isLost && !isEnded && suspensions == 0 && (session.isOver || Clock.now() >= until)) {
                isLost = true;
                listeners.forEach(session.link.threads.alarms::execute);
                forget();
            }
            return isLost;
        }
    }

    /**
     * Runs the listener once when the grant is lost, or at once if it is already lost. A release is not a
     * loss. The listener runs on a thread that callbacks of futures cannot block, and should return soon.
     */
    public final void onLost(Runnable listener) {
        Objects.requireNonNull(listener);
        synchronized (lock) {
            if (isLost()) session.link.threads.alarms.execute(listener);
            else if (!isEnded) listeners.add(listener);
        }
    }

    /**
     * Releases the grant, unless the program has ended it already. Waits for at most the session's timeout,
     * after which the release continues in the background. A task that is not completed goes back to its
     * queue, and uses no attempt. The client logs a warning if that keeps happening to one task.
     */
    @Override
    public final void close() {
        if (!needsRelease()) return;
        if (this instanceof Task<?> task && !isLost()) session.link.returns.note(task);
        try {
            release();
        } catch (CancelledException | OutcomeUnknownException | SessionLostException error) {
            Link.LOG.log(System.Logger.Level.DEBUG, "the grant ends with its lease at the latest", error);
        }
    }

    /**
     * A lost task needs no release: one just before its time limit would not count as an attempt. But the
     * queue waits for the release of a task that was removed.
     */
    boolean needsRelease() {
        synchronized (lock) {
            return !isEnded && !(this instanceof Task && isLost() && !isRevoked);
        }
    }

    boolean isRevoked() {
        synchronized (lock) {
            return isRevoked;
        }
    }

    private void forget() {
        session.grants.remove(number, this);
        listeners.clear();
        timer.cancel(false);
    }

    private void setExpiry(long time) {
        until = time;
        if (timer != null) timer.cancel(false);
        timer = session.link.loop.schedule(() -> isLost(), time - Clock.now() + 1, TimeUnit.MICROSECONDS);
        isLost();
    }

    void onPromise(long pingedAt, long time) {
        synchronized (lock) {
            if (isLost() || isEnded || Clock.now() >= until) return;
            // During a transaction the service promises nothing, but its earlier promise stands.
            if (time == 0 && (suspensions > 0 || pingedAt <= resumedAt)) return;
            isRevoked = time == 0;
            if (limits == 0 && pingedAt > limitedAt) cap = Long.MAX_VALUE;
            setExpiry(Math.min(time, cap));
        }
    }

    void end() {
        synchronized (lock) {
            isLost();
            isEnded = true;
            forget();
        }
    }

    void suspend() {
        synchronized (lock) {
            isLost();
            suspensions++;
        }
    }

    /** Ends a suspension. {@code error} is the transaction's error, or null if it succeeded. */
    void resume(QuorateException error) {
        synchronized (lock) {
            if (error == null) end();
            else if (error.retry == Retry.AMBIGUOUS) until = 0;
            suspensions--;
            resumedAt = Clock.now();
            isLost();
        }
    }

    void limit(Duration limit) {
        synchronized (lock) {
            limits++;
            cap = Math.min(cap, Clock.now() + Clock.micros(limit) / 100 * 98); // Clocks drift.
            setExpiry(Math.min(until, cap));
        }
    }

    void onLimitDone() {
        synchronized (lock) {
            limits--;
            limitedAt = Clock.now() - 1;
        }
    }
}
