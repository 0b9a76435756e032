import java.util.concurrent.atomic.AtomicLong;

/** When calls are due: immediately in a closed loop, otherwise at a rate. It works as bench.runs.recording.Pace. */
final class Pace {
    static final long NONE = Long.MIN_VALUE;
    private static final long OPERATIONS_MAX = 4_000_000;
    private static final long LATE_NS = 5_000_000_000L;

    final long began = System.nanoTime();
    final long end;
    final AtomicLong givenUp = new AtomicLong();
    private final double rate;
    private final AtomicLong numbers = new AtomicLong();

    Pace(double rate, double seconds) {
        this.rate = rate;
        this.end = began + (long) (seconds * 1e9);
    }

    /** Takes the next call, and returns when it is due; NONE after the last one. */
    long next(long now) {
        long number = numbers.getAndIncrement();
        if (number >= OPERATIONS_MAX) {
            return NONE;
        }
        long due = rate > 0 ? began + (long) (number / rate * 1e9) : now;
        return due < end ? due : NONE;
    }

    /** Whether it is too late to begin a call that was due. Counts the call if so. */
    boolean givesUp(long now) {
        if (now < end + LATE_NS) {
            return false;
        }
        givenUp.incrementAndGet();
        return true;
    }
}
