// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A barrier at which a fixed number of parties wait for each other. Each call is a party, even if
 * several come from one client.
 *
 * <p><code>await</code> returns once <code>parties</code> calls wait, and the barrier then starts
 * over for later calls. <code>enter</code> and <code>leave</code> are for work in rounds: all parties
 * begin together, and no party continues until all have finished.
 *
 * <p><code>parties</code> sets the number of parties if this call creates the barrier; the default is
 * 2. Another handle must give the same number, or omit it. <code>configure</code> changes the number.
 *
 * <p>If the session of a client ends while it waits, the others would wait in vain. So the barrier is
 * then *broken*: all waiting calls raise BrokenBarrierException, and so do later ones until
 * <code>reset</code>. A cancelled call breaks nothing. Rounds are never broken: a party that is lost
 * counts as having left.
 */
public final class DistributedBarrier {
    final Request.Target target;

    DistributedBarrier(Request.Target target) {
        this.target = target;
    }

    /**
     * Waits until all parties are waiting, and returns this call's arrival number: 0 for the first party,
     * and <code>parties - 1</code> for the last. Use the number to pick one party for work that must be
     * done only once.
     *
     * <p>Throws BrokenBarrierException, SessionLostException if the lease is lost while waiting, and
     * OverloadedException if too many calls wait. A cancelled call stops counting as a party within a
     * second.
     *
     * @param options <code>timeout</code>
     */
    public long await(Option... options) {
        return step().await(options).call();
    }

    /**
     * While a round is in progress, further calls wait for the next round. Raises the same errors as
     * <code>await</code>, except BrokenBarrierException. If the call is cancelled, its party is removed
     * within a second.
     *
     * @param options <code>timeout</code>
     */
    public Round enter(Option... options) {
        return step().enter(options).call();
    }

    /**
     * Changes the number of parties for all clients. If at least that many calls are waiting, they all
     * return. A round that has begun keeps its parties.
     *
     * <p>Handles that were opened with the new number, or with an earlier number, keep working.
     *
     * @param options <code>timeout</code>
     */
    public void configure(long parties, Option... options) {
        step().configure(parties, options).call();
    }

    /**
     * Breaks the barrier: all calls of <code>await</code> raise BrokenBarrierException until
     * <code>reset</code>.
     *
     * @param options <code>timeout</code>
     */
    public void abort(Option... options) {
        step().abort(options).call();
    }

    /**
     * Repairs the barrier. Calls that are waiting raise BrokenBarrierException.
     *
     * @param options <code>timeout</code>
     */
    public void reset(Option... options) {
        step().reset(options).call();
    }

    /**
     * Returns how many parties the barrier needs, or nothing if it does not exist.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Long> parties(Option... options) {
        return step().parties(options).call();
    }

    /**
     * Returns the number of calls of <code>await</code> that are currently waiting.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long waiting(Option... options) {
        return step().waiting(options).call();
    }

    /**
     * Returns whether the barrier is broken.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public boolean broken(Option... options) {
        return step().broken(options).call();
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
         * Waits until all parties are waiting, and returns this call's arrival number: 0 for the first party,
         * and <code>parties - 1</code> for the last. Use the number to pick one party for work that must be
         * done only once.
         *
         * <p>Throws BrokenBarrierException, SessionLostException if the lease is lost while waiting, and
         * OverloadedException if too many calls wait. A cancelled call stops counting as a party within a
         * second.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> await(Option... options) {
            return step().await(options).start();
        }

        /**
         * While a round is in progress, further calls wait for the next round. Raises the same errors as
         * <code>await</code>, except BrokenBarrierException. If the call is cancelled, its party is removed
         * within a second.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Round> enter(Option... options) {
            return step().enter(options).start();
        }

        /**
         * Changes the number of parties for all clients. If at least that many calls are waiting, they all
         * return. A round that has begun keeps its parties.
         *
         * <p>Handles that were opened with the new number, or with an earlier number, keep working.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> configure(long parties, Option... options) {
            return step().configure(parties, options).start();
        }

        /**
         * Breaks the barrier: all calls of <code>await</code> raise BrokenBarrierException until
         * <code>reset</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> abort(Option... options) {
            return step().abort(options).start();
        }

        /**
         * Repairs the barrier. Calls that are waiting raise BrokenBarrierException.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> reset(Option... options) {
            return step().reset(options).start();
        }

        /**
         * Returns how many parties the barrier needs, or nothing if it does not exist.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Long>> parties(Option... options) {
            return step().parties(options).start();
        }

        /**
         * Returns the number of calls of <code>await</code> that are currently waiting.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> waiting(Option... options) {
            return step().waiting(options).start();
        }

        /**
         * Returns whether the barrier is broken.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Boolean> broken(Option... options) {
            return step().broken(options).start();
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
         * Waits until all parties are waiting, and returns this call's arrival number: 0 for the first party,
         * and <code>parties - 1</code> for the last. Use the number to pick one party for work that must be
         * done only once.
         *
         * <p>Throws BrokenBarrierException, SessionLostException if the lease is lost while waiting, and
         * OverloadedException if too many calls wait. A cancelled call stops counting as a party within a
         * second.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> await(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Wait", Request.Mode.TAKE, options)
                .turn(Order.Turn.WAIT)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * While a round is in progress, further calls wait for the next round. Raises the same errors as
         * <code>await</code>, except BrokenBarrierException. If the call is cancelled, its party is removed
         * within a second.
         *
         * @param options <code>timeout</code>
         */
        public Step<Round> enter(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Enter", Request.Mode.TAKE, options)
                .turn(Order.Turn.WAIT)
                .grants(4)
                .step(in -> in.one(1, Wire.ofRound()));
        }

        /**
         * Changes the number of parties for all clients. If at least that many calls are waiting, they all
         * return. A round that has begun keeps its parties.
         *
         * <p>Handles that were opened with the new number, or with an earlier number, keep working.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> configure(long parties, Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Configure", Request.Mode.WRITE, options)
                .put(2, Codec.INT, parties, "parties")
                .step(in -> null);
        }

        /**
         * Breaks the barrier: all calls of <code>await</code> raise BrokenBarrierException until
         * <code>reset</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> abort(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Abort", Request.Mode.WRITE, options)
                .turn(Order.Turn.WRITE)
                .step(in -> null);
        }

        /**
         * Repairs the barrier. Calls that are waiting raise BrokenBarrierException.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> reset(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Reset", Request.Mode.WRITE, options)
                .turn(Order.Turn.WRITE)
                .step(in -> null);
        }

        /**
         * Returns how many parties the barrier needs, or nothing if it does not exist.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Long>> parties(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Parties", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.INT)));
        }

        /**
         * Returns the number of calls of <code>await</code> that are currently waiting.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> waiting(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Waiting", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns whether the barrier is broken.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Boolean> broken(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Broken", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.BarrierService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.BarrierService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
