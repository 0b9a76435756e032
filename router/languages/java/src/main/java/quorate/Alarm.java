package quorate;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/**
 * Moves the session away from a node that is frozen or cut off. Runs on the loop.
 *
 * <p>A move fails the writes in flight. So the session stays until another node has passed a health check.
 * The search for that node begins after half the time, since it fails no call.
 */
final class Alarm {
    private static final String CHECK = "/grpc.health.v1.Health/Check";
    private static final int STATUS = 1, SERVING = 1;
    private static final Duration CHECK_TIME = Duration.ofSeconds(1);
    private static final long STEP_MICROS = 100_000;

    private final Link link;
    private final long timeout, usualDelay;
    /** How long a ping may wait for a healthy answer, in microseconds. */
    private long delay;
    private long rangAt;
    /** The wait for an unanswered ping; null while all pings have healthy answers. */
    private Wait wait;

    Alarm(Link link) {
        this.link = link;
        timeout = Clock.micros(link.timeout);
        // The delay grows with the session timeout, so that a program can tolerate a node that is only busy.
        delay = usualDelay = Math.max(Math.max(1_000_000, timeout / 10), Math.min(2_000_000, timeout / 5));
    }

    void onPing(Attachment attachment, long sentAt) {
        if (wait != null) return;
        if (sentAt - rangAt > timeout) delay = usualDelay;
        wait = new Wait(attachment, sentAt);
    }

    /** Handles a healthy answer to the ping that was sent at that time. */
    void onAnswer(long sentAt) {
        if (wait != null && sentAt >= wait.pingedAt) stop();
    }

    void stop() {
        if (wait == null) return;
        wait.timer.cancel(false);
        wait.endSearch();
        wait = null;
    }

    /** The wait for one ping's answer, and the searches for a better node meanwhile. */
    private final class Wait {
        final long pingedAt;
        final Future<?> timer;
        private final Attachment attachment;
        /**
         * The time until the alarm rings. Timer steps count it down instead of the clock, so that a pause of
         * the program rings no alarm.
         */
        private long left = delay;
        /** The time until the next search. */
        private long untilSearch = delay / 2;
        /** The candidate that has passed its check. */
        private Endpoints.Connection better;
        private int searches;
        /** The connections that are being checked. */
        private final List<Endpoints.Connection> candidates = new ArrayList<>();

        Wait(Attachment attachment, long pingedAt) {
            this.attachment = attachment;
            this.pingedAt = pingedAt;
            timer = link.loop.scheduleWithFixedDelay(
                () -> Workers.runOrLog(this::step), STEP_MICROS, STEP_MICROS, TimeUnit.MICROSECONDS);
        }

        private void step() {
            left -= STEP_MICROS;
            if (better != null) moveIfDue();
            if (better != null || (untilSearch -= STEP_MICROS) > 0) return;
            untilSearch = Long.MAX_VALUE;
            link.addresses.findAlternatives(attachment.connection.address())
                .thenCompose(others -> CompletableFuture.allOf(
                    others.stream().map(this::check).toArray(CompletableFuture[]::new)))
                .whenCompleteAsync(
                    (none, error) -> untilSearch = STEP_MICROS << Math.min(3, searches++), link.loop);
        }

        /**
         * Checks a node's health, and chooses it if it is serving. The future completes once the node has
         * answered or failed.
         */
        private CompletableFuture<Void> check(Addresses.Address address) {
            return link.dial(address).thenComposeAsync(connection -> {
                var checked = new CompletableFuture<Void>();
                candidates.add(connection);
                checked.thenRun(() -> {
                    if (candidates.remove(connection)) connection.channel().shutdownNow();
                });
                link.runUnlessDone(checked, CHECK_TIME, () -> checked.complete(null));
                if (wait != this) {
                    checked.complete(null);
                    return checked;
                }
                var call = Streams.start(connection, CHECK, 1, () -> {}, in -> {
                    boolean isServing = in.one(STATUS, Codec.INT) == SERVING;
                    if (!isServing || better != null || !candidates.remove(connection)) return;
                    better = connection;
                    moveIfDue();
                }, (status, trailers) -> checked.complete(null));
                call.sendMessage(new byte[0]);
                call.halfClose();
                return checked;
            }, link.loop);
        }

        private void moveIfDue() {
            if (left > 0) return;
            var chosen = better;
            better = null;
            rangAt = Clock.now();
            // If all nodes are slow, moving from one to the next would only fail writes.
            if (attachment.age() < timeout) delay = Math.max(delay, Math.min(2 * delay, timeout / 3));
            link.moveTo(chosen);
        }

        void endSearch() {
            if (better != null) better.channel().shutdownNow();
            candidates.forEach(connection -> connection.channel().shutdownNow());
            candidates.clear();
        }
    }
}
