// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Limits how often calls pass for each key, among all clients.
 *
 * <p>A key regains <code>rate</code> in <code>per</code> seconds, evenly, and saves up at most
 * <code>burst</code>, which is <code>rate</code> by default. So in any time t, calls with a total
 * cost of at most <code>burst + rate * t / per</code> pass for a key, also across restarts and
 * failovers. A call that is refused, or cancelled while it waits, uses nothing up.
 *
 * <p>The rate belongs to the handle, so a deploy can change it. Handles with different rates share a
 * key's time: a call uses up <code>cost / rate</code> of its own <code>per</code>. No handle exceeds
 * its own limit, and the calls of a slow handle delay those of a fast one.
 *
 * <p>Keys are str, bytes or int, like those of a map. A key takes no space once it has its whole
 * burst again. A rate limit has 16 partitions by default. When you create it, <code>partitions</code>
 * sets another count (1 to 1,024), and <code>pinned</code> gives it a single partition.
 *
 * <p>A full disk or quota refuses calls only if the limit needs more than a minute to regain its
 * burst.
 */
public final class DistributedRateLimit<K> {
    private final Codec<K> k;
    final Request.Target target;

    DistributedRateLimit(Request.Target target, Codec<K> k) {
        this.k = k;
        this.target = target;
    }

    /**
     * Waits until <code>cost</code> may pass for <code>key</code>, and uses it up. The calls for a key
     * pass in the order of their arrival, so small costs do not starve a large one.
     *
     * <p>Throws InvalidArgumentException if <code>cost</code> exceeds the burst, SessionLostException if
     * the lease is lost while waiting, and OverloadedException if too many calls wait. A call that is
     * cancelled just as it passes still counts.
     *
     * @param options <code>cost</code> (Long), <code>timeout</code>
     */
    public void acquire(K key, Option... options) {
        step().acquire(key, options).call();
    }

    /**
     * Uses up <code>cost</code> if it may pass for <code>key</code> now, and returns the decision. It
     * does not overtake calls that wait. Throws InvalidArgumentException if <code>cost</code> exceeds the
     * burst.
     *
     * @param options <code>cost</code> (Long), <code>timeout</code>
     */
    public RateDecision tryAcquire(K key, Option... options) {
        return step().tryAcquire(key, options).call();
    }

    /**
     * Gives <code>key</code> its whole burst again. Calls that wait use it first.
     *
     * @param options <code>timeout</code>
     */
    public void reset(K key, Option... options) {
        step().reset(key, options).call();
    }

    /**
     * Returns the number of keys in use. A key counts for up to a second after it has regained its burst.
     * The partitions are counted separately, not atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
     *
     * @param options <code>timeout</code>
     */
    public boolean exists(Option... options) {
        return step().exists(options).call();
    }

    /**
     * Deletes the primitive and its contents. Returns whether this call did it.
     *
     * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
     * grant until those holders have released theirs. The deletion of a map or a group waits for those
     * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
     * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
     * background. Throws TypeMismatchException if the name has another type.
     *
     * @param options <code>timeout</code>
     */
    public boolean delete(Option... options) {
        return step().delete(options).call();
    }

    /**
     * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
     * exist.
     *
     * @param options <code>timeout</code>
     */
    public Optional<String> position(Option... options) {
        return step().position(options).call();
    }

    /**
     * The same calls, with futures for their results.
     */
    public Async async() {
        return new Async();
    }

    /**
     * The same calls, with futures for their results.
     */
    public final class Async {
        private Async() {}

        /**
         * Waits until <code>cost</code> may pass for <code>key</code>, and uses it up. The calls for a key
         * pass in the order of their arrival, so small costs do not starve a large one.
         *
         * <p>Throws InvalidArgumentException if <code>cost</code> exceeds the burst, SessionLostException if
         * the lease is lost while waiting, and OverloadedException if too many calls wait. A call that is
         * cancelled just as it passes still counts.
         *
         * @param options <code>cost</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Void> acquire(K key, Option... options) {
            return step().acquire(key, options).start();
        }

        /**
         * Uses up <code>cost</code> if it may pass for <code>key</code> now, and returns the decision. It
         * does not overtake calls that wait. Throws InvalidArgumentException if <code>cost</code> exceeds the
         * burst.
         *
         * @param options <code>cost</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<RateDecision> tryAcquire(K key, Option... options) {
            return step().tryAcquire(key, options).start();
        }

        /**
         * Gives <code>key</code> its whole burst again. Calls that wait use it first.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> reset(K key, Option... options) {
            return step().reset(key, options).start();
        }

        /**
         * Returns the number of keys in use. A key counts for up to a second after it has regained its burst.
         * The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> exists(Option... options) {
            return step().exists(options).start();
        }

        /**
         * Deletes the primitive and its contents. Returns whether this call did it.
         *
         * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
         * grant until those holders have released theirs. The deletion of a map or a group waits for those
         * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
         * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
         * background. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> delete(Option... options) {
            return step().delete(options).start();
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<String>> position(Option... options) {
            return step().position(options).start();
        }
    }

    /**
     * The same calls, as steps of a transaction. It refuses those that wait.
     */
    public Steps step() {
        return new Steps();
    }

    /**
     * The same calls, as steps of a transaction. It refuses those that wait.
     */
    public final class Steps {
        private Steps() {}

        /**
         * Waits until <code>cost</code> may pass for <code>key</code>, and uses it up. The calls for a key
         * pass in the order of their arrival, so small costs do not starve a large one.
         *
         * <p>Throws InvalidArgumentException if <code>cost</code> exceeds the burst, SessionLostException if
         * the lease is lost while waiting, and OverloadedException if too many calls wait. A call that is
         * cancelled just as it passes still counts.
         *
         * @param options <code>cost</code> (Long), <code>timeout</code>
         */
        public Step<Void> acquire(K key, Option... options) {
            return new Request(target, "/quorate.v1.RateLimitService/Acquire", Request.Mode.TAKE, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "cost")
                .turn(Order.Turn.WAIT)
                .step(in -> null);
        }

        /**
         * Uses up <code>cost</code> if it may pass for <code>key</code> now, and returns the decision. It
         * does not overtake calls that wait. Throws InvalidArgumentException if <code>cost</code> exceeds the
         * burst.
         *
         * @param options <code>cost</code> (Long), <code>timeout</code>
         */
        public Step<RateDecision> tryAcquire(K key, Option... options) {
            return new Request(target, "/quorate.v1.RateLimitService/TryAcquire", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "cost")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Wire.ofRateDecision()));
        }

        /**
         * Gives <code>key</code> its whole burst again. Calls that wait use it first.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> reset(K key, Option... options) {
            return new Request(target, "/quorate.v1.RateLimitService/Reset", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .turn(Order.Turn.WRITE)
                .step(in -> null);
        }

        /**
         * Returns the number of keys in use. A key counts for up to a second after it has regained its burst.
         * The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.RateLimitService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.RateLimitService/Exists", Request.Mode.READ, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Deletes the primitive and its contents. Returns whether this call did it.
         *
         * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
         * grant until those holders have released theirs. The deletion of a map or a group waits for those
         * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
         * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
         * background. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> delete(Option... options) {
            return new Request(target, "/quorate.v1.RateLimitService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.RateLimitService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
