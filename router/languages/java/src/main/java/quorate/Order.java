package quorate;

import java.util.Arrays;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Executor;

/**
 * Keeps the calls of one thread on one primitive in the order in which it started them. Runs on the loop.
 *
 * <p>The service keeps the order of writes that are one request each, and so they overlap. Some calls make
 * several requests, and wait here for all earlier ones. Reads take a different path than writes, so a read
 * and a write wait for each other, unless they concern two different keys. Without that exception, a server
 * with few threads for many requests would make only one call in each round trip.
 */
final class Order {
    /**
     * What a call may overlap with. WAIT and READ_AND_WAIT begin like WRITE and READ, but hold up nothing.
     */
    enum Turn { READ, WRITE, WAIT, READ_AND_WAIT, ALONE }

    /** A call, or the beginning of a listing. */
    interface Entrant {
        Request request();

        /** The id of the thread that made the call. */
        long thread();

        /** Starts the call, once its turn has come. */
        void begin();
    }

    /**
     * Identifies a lane: a thread and a place. Co-located primitives share a place. Only a transaction across
     * groups has several places.
     */
    private record Key(long thread, String place) {}

    /**
     * A category of running calls. {@code key} is the key that they concern, null for calls without a key, or
     * ALL to count them regardless of key.
     */
    private record Kind(String name, Turn turn, Object key) {}

    private static final Object ALL = new Object();

    private static final class Lane {
        final Set<Entrant> waiting = new LinkedHashSet<>();
        final Map<Kind, Integer> running = new HashMap<>();
        boolean isAlone;

        void count(Request request, int change) {
            if (request.turn == Turn.WAIT || request.turn == Turn.READ_AND_WAIT) return;
            if (request.turn == Turn.ALONE) isAlone = change > 0;
            for (Object key : Arrays.asList(request.key, ALL)) {
                var kind = new Kind(request.name, request.turn, key);
                running.merge(kind, change, (old, more) -> old + more == 0 ? null : old + more);
            }
        }

        boolean blocks(Request request) {
            if (isAlone || request.turn == Turn.ALONE) return !running.isEmpty();
            var other = request.turn == Turn.READ || request.turn == Turn.READ_AND_WAIT ? Turn.WRITE : Turn.READ;
            return running.containsKey(new Kind(request.name, other, request.key == null ? ALL : request.key))
                || running.containsKey(new Kind(request.name, other, null));
        }
    }

    private final Map<Key, Lane> lanes = new HashMap<>();
    private final Executor loop;

    Order(Executor loop) { this.loop = loop; }

    /** Begins the call in its turn. It joins all its lanes at once, so it waits only for earlier calls. */
    void enter(Entrant call) {
        if (!takesTurns(call)) {
            call.begin();
            return;
        }
        var keys = keysOf(call);
        for (var key : keys) lanes.computeIfAbsent(key, any -> new Lane()).waiting.add(call);
        advance(keys[0]);
    }

    /** Removes a call that has finished, so that later calls can begin. */
    void leave(Entrant call) {
        if (!takesTurns(call)) return;
        for (var key : keysOf(call)) leave(call, key);
    }

    private void leave(Entrant call, Key key) {
        var lane = lanes.get(key);
        if (lane == null) return;
        if (!lane.waiting.remove(call)) lane.count(call.request(), -1);
        // Advance in a later task: on a closed client each call ends as it begins, and the stack would
        // overflow.
        if (!lane.waiting.isEmpty()) loop.execute(() -> advance(key));
        else if (lane.running.isEmpty()) lanes.remove(key);
    }

    /**
     * Whether the call waits for its turn. A release must be sent even if its caller gives up, so it never
     * waits here.
     */
    private static boolean takesTurns(Entrant call) {
        return !call.request().places.isEmpty() && !(call instanceof Call single && single.outlives);
    }

    private static Key[] keysOf(Entrant call) {
        var places = call.request().places;
        var keys = new Key[places.size()];
        Arrays.setAll(keys, i -> new Key(call.thread(), places.get(i)));
        return keys;
    }

    /**
     * Begins the lane's calls whose turn has come. A call with several lanes runs alone in each, so its
     * beginning lets no other lane advance.
     */
    private void advance(Key key) {
        for (Lane lane; (lane = lanes.get(key)) != null && !lane.waiting.isEmpty(); ) {
            var call = lane.waiting.iterator().next();
            var keys = keysOf(call);
            for (var laneKey : keys) {
                var callLane = lanes.get(laneKey);
                if (callLane.waiting.iterator().next() != call || callLane.blocks(call.request())) return;
            }
            for (var laneKey : keys) {
                var callLane = lanes.get(laneKey);
                callLane.waiting.remove(call);
                callLane.count(call.request(), 1);
                if (callLane.waiting.isEmpty() && callLane.running.isEmpty()) lanes.remove(laneKey);
            }
            call.begin();
        }
    }
}
