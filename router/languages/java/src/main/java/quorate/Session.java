package quorate;

import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * A session, which owns grants. If it is movable, it outlives its {@link Attachment}: another node takes it
 * over. Runs on the loop.
 */
final class Session {
    private static final int SECRET_BYTES = 32;

    final Link link;
    final Map<Long, Held> grants = new ConcurrentHashMap<>();
    final Claims claims = new Claims(this);
    /** The secret that lets another node take the session over; null if the client uses a proxy. */
    private final byte[] secret;
    private long generation;
    /** The calls that a previous attachment has left open, in their order. */
    private final List<Call> interrupted = new ArrayList<>();
    /** Why the previous attachment ended. */
    private QuorateException cause;
    volatile boolean isOver;
    /** The API version of the service that has the session now. */
    volatile long apiVersion;
    /** When the session expires, according to the latest answer to a ping. */
    long until;
    boolean isMovable;
    /** Whether the session has lost its node, and no other node is ready for its calls yet. */
    boolean isMoving;

    Session(Link link) {
        this(link, link.endpoints.isDirect ? new byte[SECRET_BYTES] : null);
        if (secret != null) new SecureRandom().nextBytes(secret);
    }

    private Session(Link link, byte[] secret) {
        this.link = link;
        this.secret = secret;
    }

    /**
     * Returns the session that a node has opened instead of taking this one over. It may become movable
     * later.
     */
    Session successor() {
        var next = new Session(link, secret);
        next.generation = generation;
        return next;
    }

    /** Returns the first messages of an attempt to open the session, or to take it over. */
    List<Fields> greeting() {
        // A failed attempt may still reach its node, so each has a generation of its own.
        if (isMoving) generation++;
        var messages = isMoving ? claims.buildMessages() : List.of(new Fields());
        var first = messages.get(0).addAll(link.greeting);
        first.put(Wire.OPEN_REQUEST_CLUSTER, Codec.BYTES, link.cluster);
        if (secret != null) {
            first.put(Wire.OPEN_REQUEST_SECRET, Codec.BYTES, secret)
                .put(Wire.OPEN_REQUEST_GENERATION, Codec.INT, generation);
        }
        return messages;
    }

    /** Keeps the open calls of an attachment that has ended, until it is known whether the session moves. */
    void interrupt(Iterable<Call> calls, QuorateException why) {
        if (interrupted.isEmpty()) cause = why;
        for (var call : calls) {
            call.onBatchEnded();
            interrupted.add(call);
        }
    }

    /** Sends each interrupted call again, or ends it. */
    void settle(boolean hasMoved) {
        var calls = List.copyOf(interrupted);
        interrupted.clear();
        var toResend = new ArrayList<Call>();
        for (var call : calls) {
            if (call.settle(hasMoved, cause)) toResend.add(call);
        }
        link.putFirst(toResend);
    }

    void end() {
        isOver = true;
        isMoving = false;
        grants.values().forEach(Held::isLost);
        settle(false);
    }
}
