package quorate;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The grants that a session claims when it moves to another node. That node releases all others, so a missing
 * claim would give a lock two holders.
 *
 * <p>The program's threads move a grant from {@code undecoded} to the session's grants, and from there to
 * {@code endings}. They add it to the next place first, and the loop reads the places in the same order.
 */
final class Claims {
    private static final int MESSAGE_BYTES = 1 << 20, OVERHEAD_BYTES = 32;

    private record Undecoded(byte[] ticket, long until) {}

    private final Session session;
    /** Grants whose result has arrived, but that have no {@link Held} yet. */
    private final Map<Long, Undecoded> undecoded = new ConcurrentHashMap<>();
    /** The unfinished calls that end grants. */
    final Set<Call> endings = ConcurrentHashMap.newKeySet();

    Claims(Session session) { this.session = session; }

    /** Notes the grants in a response, before the caller can see them. */
    void onResponse(Request request, byte[] response) {
        if (request.ticket == 0 && request.steps.stream().allMatch(step -> step.ticket == 0)) return;
        var results = Fields.parse(response, null).list(Wire.RESULT, Codec.FIELDS);
        for (int i = 0; i < results.size(); i++) {
            var result = results.get(i);
            if (request.ticket == 0) {
                onResponse(request.steps.get(i), result.one(Wire.RESULT_RESPONSE, Codec.BYTES));
            } else {
                byte[] ticket = result.one(request.ticket, Codec.BYTES);
                long until = result.one(Wire.GRANT_UNTIL, Codec.INT);
                undecoded.put(result.one(Wire.GRANT_HELD, Codec.INT), new Undecoded(ticket, until));
            }
        }
    }

    void onDecoded(long number) { undecoded.remove(number); }

    /** Returns the messages of a takeover. The first one also lists the grants to renew. */
    List<Fields> buildMessages() {
        var claims = new LinkedHashMap<Long, Fields>();
        undecoded.values().removeIf(grant -> Clock.now() >= grant.until);
        undecoded.forEach((number, grant) -> claims.put(number, claim(number, grant.ticket, false)));
        for (var held : session.grants.values()) {
            if (!held.isLost()) claims.put(held.number, claim(held));
        }
        var last = new Fields().putAll(Wire.OPEN_REQUEST_HELD, Codec.INT, claims.keySet());
        int size = claims.size() * Long.BYTES;
        for (var call : endings) {
            if (!call.mayBeSent()) continue;
            for (var held : call.request.ended) {
                if (held.session == session) claims.putIfAbsent(held.number, claim(held));
            }
        }
        var messages = new ArrayList<>(List.of(last));
        for (var claim : claims.values()) {
            byte[] bytes = claim.bytes();
            if (size + bytes.length > MESSAGE_BYTES) {
                last.put(Wire.OPEN_REQUEST_HAS_MORE_CLAIMS, Codec.BOOL, true);
                messages.add(last = new Fields());
                size = 0;
            }
            last.put(Wire.OPEN_REQUEST_CLAIMS, Codec.BYTES, bytes);
            size += bytes.length + OVERHEAD_BYTES;
        }
        return messages;
    }

    private static Fields claim(Held held) { return claim(held.number, held.ticket, held.isReceiving); }

    private static Fields claim(long number, byte[] ticket, boolean isReceiving) {
        return new Fields().put(Wire.CLAIM_HELD, Codec.INT, number)
            .put(Wire.CLAIM_TICKET, Codec.BYTES, ticket)
            .put(Wire.CLAIM_IS_RECEIVING, Codec.BOOL, isReceiving);
    }
}
