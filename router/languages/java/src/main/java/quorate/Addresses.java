package quorate;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/** Resolves the URL's host names, and tries their addresses in rounds of a random order. Runs on the loop. */
final class Addresses {
    /**
     * The number of parallel health checks through a load balancer. It may send a check to the silent node,
     * and the grants expire after only a few rounds of checks.
     */
    private static final int BALANCER_CHECKS = 4;

    /**
     * {@code name} is HOST:PORT as in the URL. If {@code ip} is null, gRPC resolves the name, or reports why
     * it cannot.
     */
    record Address(String name, InetAddress ip) {
        String host() { return name.substring(0, name.lastIndexOf(':')); }

        int port() { return Integer.parseInt(name.substring(name.lastIndexOf(':') + 1)); }

        @Override
        public String toString() {
            return ip == null || name.startsWith("[") || host().equals(ip.getHostAddress())
                ? name : name + " (" + ip.getHostAddress() + ")";
        }
    }

    /**
     * DNS timeouts. Later lookups get less time, since grants may expire and the previous result is
     * available.
     */
    private static final Duration FIRST_LOOKUP = Duration.ofSeconds(5), LATER_LOOKUP = Duration.ofMillis(500);

    private final Link link;
    /** The latest resolved addresses of each name. */
    private final Map<String, List<Address>> known = new HashMap<>();
    /**
     * The latest lookup of each name. Only one runs at a time, so a silent DNS server cannot use up the
     * threads.
     */
    private final Map<String, CompletableFuture<?>> lookups = new HashMap<>();
    private final Queue<Address> round = new ArrayDeque<>();
    /** The address at which the previous connection broke. Each round tries it last. */
    private Address lastBroken;
    private int rounds;
    /** The names at which a node of another cluster has answered in this round. */
    private final Set<String> foreign = new HashSet<>();
    /** The addresses that this round tries a second time, at its end. */
    private final Set<Address> postponed = new HashSet<>();
    /** Whether a node has answered otherwise in this round, or was too slow. */
    private boolean mayBeOurs;
    /** Whether a node has refused the session in this round, for another reason than its cluster. */
    private boolean isAlive;
    /**
     * Whether the first round has begun. An attempt at the node that the alarm has chosen comes before it.
     */
    private boolean hasBegun;

    Addresses(Link link) {
        this.link = link;
        for (String name : link.endpoints.names()) known.put(name, List.of(new Address(name, null)));
    }

    /** Returns the address for the next connection attempt. */
    CompletableFuture<Address> next() {
        if (!round.isEmpty()) return CompletableFuture.completedFuture(round.remove());
        return resolve().thenApply(resolved -> {
            Collections.shuffle(resolved);
            if (resolved.remove(lastBroken)) resolved.add(lastBroken);
            round.addAll(resolved);
            hasBegun = true;
            foreign.clear();
            postponed.clear();
            mayBeOurs = isAlive = false;
            return round.remove();
        });
    }

    /**
     * Notes a failed attempt, whose address is null if it made no connection. Returns whether it was the last
     * of its round.
     */
    boolean recordFailure(Address address, QuorateException why) {
        if (why instanceof ClusterMismatchException) foreign.add(address.name());
        else if (!why.isOfTransport) mayBeOurs = true;
        boolean isLast = hasBegun && round.isEmpty();
        if (isLast) rounds++;
        return isLast;
    }

    /** Notes the error with which a service, the network or a balancer has ended an attempt. */
    void onRefusal(QuorateException why) {
        isAlive |= !why.isOfTransport && !(why instanceof ClusterMismatchException);
    }

    /**
     * Puts off an address with a restored or recovered cluster while another node may answer, since the
     * restore may be only a rehearsal. Returns false if no other node does.
     */
    boolean postpone(Address address) {
        if (!hasBegun || isAlive) return true;
        return !round.isEmpty() && postponed.add(address) && round.add(address);
    }

    /**
     * Whether the round has shown that another cluster has replaced the client's. One address is not enough,
     * since a pod of another cluster may have inherited it.
     */
    boolean areForeign() { return !mayBeOurs && !foreign.isEmpty() && foreign.containsAll(known.keySet()); }

    /** How many whole rounds have failed since the last session. */
    int failedRounds() { return rounds; }

    /** The session at this address has broken, so a new round begins, which tries it last. */
    void restart(Address broken) {
        lastBroken = broken;
        round.clear();
        rounds = 0;
        hasBegun = false;
    }

    int count() { return listKnown().size(); }

    /**
     * Returns all addresses except this one. A single address may be a load balancer, so it is returned
     * several times instead.
     */
    CompletableFuture<List<Address>> findAlternatives(Address current) {
        return resolve().thenApply(resolved -> {
            if (resolved.size() == 1) return Collections.nCopies(BALANCER_CHECKS, resolved.get(0));
            resolved.remove(current);
            return resolved;
        });
    }

    /** The address to try after this one. */
    Address after(Address address) {
        resolve(); // Refreshes the addresses in the background, for the next call.
        var addresses = listKnown();
        return addresses.get((addresses.indexOf(address) + 1) % addresses.size());
    }

    private List<Address> listKnown() {
        return new ArrayList<>(known.values().stream().flatMap(List::stream).toList());
    }

    private CompletableFuture<List<Address>> resolve() {
        if (!link.endpoints.isDirect) return CompletableFuture.completedFuture(listKnown());
        var timeout = lookups.isEmpty() ? FIRST_LOOKUP : LATER_LOOKUP;
        for (String name : known.keySet()) {
            if (lookups.containsKey(name) && !lookups.get(name).isDone()) continue;
            lookups.put(name, CompletableFuture.supplyAsync(() -> lookUp(name), link.threads.chores)
                .thenAcceptAsync(resolved -> known.put(name, resolved), link.loop));
        }
        var result = new CompletableFuture<List<Address>>();
        Runnable finish = () -> result.complete(listKnown());
        CompletableFuture.allOf(lookups.values().toArray(CompletableFuture[]::new))
            .whenCompleteAsync((none, error) -> finish.run(), link.loop);
        link.runUnlessDone(result, timeout, finish);
        return result;
    }

    private static List<Address> lookUp(String name) {
        var unresolved = new Address(name, null);
        if (name.startsWith(Channels.UNIX)) return List.of(unresolved);
        try {
            return Stream.of(InetAddress.getAllByName(unresolved.host())).distinct()
                .map(ip -> new Address(name, ip)).toList();
        } catch (UnknownHostException error) {
            return List.of(unresolved);
        }
    }
}
