package quorate;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Executor;

/**
 * Keeps the calls of one thread on one primitive in the order in which it started them. Runs on the loop.
 *
 * <p>The service keeps the order of writes that are one request each, and so they overlap. Reads take another
 * way than writes, and some calls make several requests. Such calls wait here for the earlier ones.
 */
final class Order {
    /** What a call may overlap with. WAIT and LOOK begin like WRITE and READ, but hold up nothing. */
    enum Turn { READ, WRITE, WAIT, LOOK, ALONE }

    /** Primitives that lie together share a place, since a transaction concerns several of them. */
    private record Key(long thread, String place) {}

    private record Kind(String name, Turn turn) {}

    private static final class Lane {
        final Set<Call> held = new LinkedHashSet<>();
        final Map<Kind, Integer> running = new HashMap<>();
    }

    private final Map<Key, Lane> lanes = new HashMap<>();
    private final Executor loop;

    Order(Executor loop) { this.loop = loop; }

    /** Begins the call in its turn. */
    void enter(Call call) {
        if (!takesTurns(call)) {
            call.begin();
            return;
        }
        var key = new Key(call.thread, call.request.place);
        lanes.computeIfAbsent(key, any -> new Lane()).held.add(call);
        advance(key);
    }

    /** The call has its outcome. */
    void leave(Call call) {
        var key = new Key(call.thread, call.request.place);
        var lane = takesTurns(call) ? lanes.get(key) : null;
        if (lane == null) return;
        boolean hasBegun = !lane.held.remove(call);
        if (hasBegun) lane.running.computeIfPresent(kind(call), (any, n) -> n > 1 ? n - 1 : null);
        // Not at once: on a closed client each call ends as it begins, and the stack would overflow.
        if (!lane.held.isEmpty()) loop.execute(() -> advance(key));
        else if (lane.running.isEmpty()) lanes.remove(key);
    }

    /** A release must be sent even if its caller gives up, so it never waits here. */
    private static boolean takesTurns(Call call) { return call.request.place != null && !call.outlives; }

    private static Kind kind(Call call) { return new Kind(call.request.name, call.request.turn); }

    private void advance(Key key) {
        for (Lane lane; (lane = lanes.get(key)) != null && !lane.held.isEmpty(); ) {
            var call = lane.held.iterator().next();
            var turn = call.request.turn;
            var begins = turn == Turn.WAIT ? Turn.WRITE : turn == Turn.LOOK ? Turn.READ : turn;
            for (var other : lane.running.keySet()) {
                if (other.turn == Turn.ALONE || begins == Turn.ALONE) return;
                if (other.turn != begins && other.name.equals(call.request.name)) return;
            }
            lane.held.remove(call);
            if (begins == turn) lane.running.merge(kind(call), 1, Integer::sum);
            else if (lane.held.isEmpty() && lane.running.isEmpty()) lanes.remove(key);
            call.begin();
        }
    }
}
