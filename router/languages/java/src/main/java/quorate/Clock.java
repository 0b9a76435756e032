package quorate;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.FileInputStream;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.TimeUnit;

/**
 * The clock of leases, in microseconds. It must keep running while the host is suspended, and nanoTime does
 * not.
 *
 * <p>The wall clock gets ahead of nanoTime after a suspend, but also when it is set forward. On Linux the
 * uptime tells these cases apart, since it counts only the suspend. Elsewhere each leap forward counts as a
 * suspend.
 */
final class Clock {
    /** The resolution of the uptime. */
    private static final long TICK = 10_000;
    private static final long START_NANOS = System.nanoTime(), START_MILLIS = System.currentTimeMillis();
    private static final long START_UPTIME = uptime();
    /** By how much the wall clock was ahead at the last check, and for how long the host has slept. */
    private static volatile long lead, slept;

    private Clock() {}

    static long now() {
        if (Math.abs(wallMicros() - awakeMicros() - lead) > TICK) accountForLeap();
        return awakeMicros() + slept;
    }

    /** Converts to microseconds, capped so that adding the result to the clock cannot overflow. */
    static long micros(Duration time) { return Math.min(TimeUnit.MICROSECONDS.convert(time), 1L << 52); }

    /** The deadline of a timeout; null means no timeout. */
    static long deadline(Duration time) { return now() + micros(time == null ? Quorate.FOREVER : time); }

    private static long awakeMicros() { return (System.nanoTime() - START_NANOS) / 1000; }

    private static long wallMicros() { return (System.currentTimeMillis() - START_MILLIS) * 1000; }

    private static synchronized void accountForLeap() {
        long ahead = wallMicros() - awakeMicros(), uptime = START_UPTIME < 0 ? -1 : uptime();
        slept = Math.max(slept, uptime < 0 ? ahead : uptime - START_UPTIME - awakeMicros() + TICK);
        lead = ahead; // Last, so that no thread skips this method and reads the old value of slept.
    }

    /**
     * Returns the host's uptime in microseconds, or -1 if it cannot be read. It uses a stream because a file
     * channel would fail on an interrupted thread.
     */
    private static long uptime() {
        try (var file = new FileInputStream("/proc/uptime")) {
            String seconds = new String(file.readNBytes(64), US_ASCII).split(" ")[0];
            return Math.round(Double.parseDouble(seconds) * 1e6);
        } catch (IOException | NumberFormatException | SecurityException unknown) {
            return -1;
        }
    }
}
