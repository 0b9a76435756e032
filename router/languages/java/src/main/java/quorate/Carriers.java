package quorate;

import io.grpc.ConnectivityState;
import io.grpc.ManagedChannel;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * Chooses the connection that carries each listing and watch of a session. Runs on the loop.
 *
 * <p>A balancer may keep serving the pings on a connection that accepts no new streams. New streams then get
 * a new connection, with the current TLS files. Another address is the last resort, because the session must
 * move or end if that address leads to another node.
 */
final class Carriers {
    /** The minimum time between two new connections. */
    private static final long REDIAL_MICROS = 1_000_000;
    /** After this many failed connections in a row, the other addresses are tried. */
    private static final int FAILURES_MAX = 5;

    private final Attachment attachment;
    /** The open channels, except the channel of the pings. */
    private final List<ManagedChannel> extraChannels = new ArrayList<>();
    private Endpoints.Connection current;
    private Addresses.Address address;
    private long redialAt = Long.MIN_VALUE;
    private int failures;
    private boolean isDialing, hasFailed;
    /** Why streams cannot be opened; empty if they can. */
    String fault = "";

    Carriers(Attachment attachment, Endpoints.Connection first) {
        this.attachment = attachment;
        current = first;
        address = first.address();
    }

    /** Opens the feed's stream, or lets it wait for a new connection. */
    void open(Feed feed) {
        // gRPC would reconnect an idle channel by itself, but with the old certificate.
        boolean isStale = hasFailed || current.channel().getState(false) == ConnectivityState.IDLE;
        var link = attachment.link;
        if (isStale && !isDialing && link.endpoints.isDirect && Clock.now() >= redialAt) redial();
        if (isDialing) link.waitingFeeds.add(feed);
        else feed.open(attachment, current);
    }

    private void redial() {
        var link = attachment.link;
        if (hasFailed && ++failures >= FAILURES_MAX) address = link.addresses.after(address);
        var old = current;
        var target = address;
        CompletableFuture.supplyAsync(() -> link.endpoints.redial(link, old, target), link.threads.chores)
            .whenCompleteAsync(this::onDialed, link.loop);
        isDialing = true;
    }

    private void onDialed(Endpoints.Connection next, Throwable error) {
        isDialing = false;
        redialAt = Clock.now() + REDIAL_MICROS;
        hasFailed = error != null;
        if (hasFailed) { // The TLS files may be only partly renewed, and the old certificate may still work.
            fault = error.getCause().toString();
        } else {
            current = next;
            extraChannels.add(next.channel());
        }
        closeUnused();
        if (!attachment.isOver) Link.drain(attachment.link.waitingFeeds, attachment.link::submit);
    }

    /**
     * Records how a stream began: with an error, or null. An error from the service, as in an election, shows
     * that the connection works.
     */
    void report(Endpoints.Connection used, QuorateException error) {
        if (used != current) return;
        hasFailed = error != null && error.isOfTransport;
        fault = hasFailed ? error.getMessage() : "";
        if (!hasFailed) failures = 0;
    }

    void closeUnused() {
        for (var channel : List.copyOf(extraChannels)) {
            boolean isUsed = channel == current.channel() && !attachment.isOver
                || attachment.feeds.stream().anyMatch(feed -> feed.carrier.channel() == channel);
            if (isUsed) continue;
            channel.shutdownNow();
            extraChannels.remove(channel);
        }
    }
}
