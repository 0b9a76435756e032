// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A count that clients count down, while others wait until it is 0: "continue when all five have
 * started".
 *
 * <p><code>count</code> sets the initial count if this call creates the latch; the default is 1.
 * Another handle must give the same number, or omit it. A latch stays open once its count is 0, until
 * <code>reset</code>.
 */
public final class DistributedLatch {
    final Request.Target target;

    DistributedLatch(Request.Target target) {
        this.target = target;
    }

    /**
     * Lowers the count by <code>n</code>, but not below 0, and returns what is left. At 0, all waiting
     * calls return.
     *
     * @param options <code>n</code> (Long), <code>timeout</code>
     */
    public long countDown(Option... options) {
        return step().countDown(options).call();
    }

    /**
     * Waits until the count is 0.
     *
     * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
     * many calls wait. If the call is cancelled, its waiter is removed within a second.
     *
     * @param options <code>timeout</code>
     */
    public void await(Option... options) {
        step().await(options).call();
    }

    /**
     * Returns the count.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long count(Option... options) {
        return step().count(options).call();
    }

    /**
     * Changes the initial count, which <code>reset</code> restores. A latch that was counted down or
     * reset keeps its current count until the next reset.
     *
     * <p>Handles that were opened with the new count, or with an earlier count, keep working.
     *
     * @param options <code>timeout</code>
     */
    public void configure(long count, Option... options) {
        step().configure(count, options).call();
    }

    /**
     * Sets the count, by default to the initial count. Waiting calls keep waiting, unless the new count
     * is 0.
     *
     * @param options <code>count</code> (Long), <code>timeout</code>
     */
    public void reset(Option... options) {
        step().reset(options).call();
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
         * Lowers the count by <code>n</code>, but not below 0, and returns what is left. At 0, all waiting
         * calls return.
         *
         * @param options <code>n</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Long> countDown(Option... options) {
            return step().countDown(options).start();
        }

        /**
         * Waits until the count is 0.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many calls wait. If the call is cancelled, its waiter is removed within a second.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> await(Option... options) {
            return step().await(options).start();
        }

        /**
         * Returns the count.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> count(Option... options) {
            return step().count(options).start();
        }

        /**
         * Changes the initial count, which <code>reset</code> restores. A latch that was counted down or
         * reset keeps its current count until the next reset.
         *
         * <p>Handles that were opened with the new count, or with an earlier count, keep working.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> configure(long count, Option... options) {
            return step().configure(count, options).start();
        }

        /**
         * Sets the count, by default to the initial count. Waiting calls keep waiting, unless the new count
         * is 0.
         *
         * @param options <code>count</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Void> reset(Option... options) {
            return step().reset(options).start();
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
         * Lowers the count by <code>n</code>, but not below 0, and returns what is left. At 0, all waiting
         * calls return.
         *
         * @param options <code>n</code> (Long), <code>timeout</code>
         */
        public Step<Long> countDown(Option... options) {
            return new Request(target, "/quorate.v1.LatchService/CountDown", Request.Mode.WRITE, options)
                .option(2, Codec.INT, "n")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Waits until the count is 0.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many calls wait. If the call is cancelled, its waiter is removed within a second.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> await(Option... options) {
            return new Request(target, "/quorate.v1.LatchService/Wait", Request.Mode.TAKE, options)
                .turn(Order.Turn.WAIT)
                .harmless()
                .step(in -> null);
        }

        /**
         * Returns the count.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> count(Option... options) {
            return new Request(target, "/quorate.v1.LatchService/Count", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Changes the initial count, which <code>reset</code> restores. A latch that was counted down or
         * reset keeps its current count until the next reset.
         *
         * <p>Handles that were opened with the new count, or with an earlier count, keep working.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> configure(long count, Option... options) {
            return new Request(target, "/quorate.v1.LatchService/Configure", Request.Mode.WRITE, options)
                .put(2, Codec.INT, count, "count")
                .step(in -> null);
        }

        /**
         * Sets the count, by default to the initial count. Waiting calls keep waiting, unless the new count
         * is 0.
         *
         * @param options <code>count</code> (Long), <code>timeout</code>
         */
        public Step<Void> reset(Option... options) {
            return new Request(target, "/quorate.v1.LatchService/Reset", Request.Mode.WRITE, options)
                .option(2, Codec.INT, "count")
                .turn(Order.Turn.WRITE)
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.LatchService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.LatchService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.LatchService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
