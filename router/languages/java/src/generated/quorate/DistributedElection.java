// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Elects one leader at a time among all clients that campaign. Candidates lead in the order in which
 * they arrived.
 *
 * <p><code>term.term</code> is the fencing token. Send it along with the leader's requests, and have
 * their receivers reject lower tokens. Nothing else can stop a previous leader that does not yet know
 * it was replaced.
 *
 * <p>A client may campaign several times at once; each campaign is a separate candidate.
 * <code>observe</code> reports each change of leader.
 *
 * <p>The cluster removes an election without candidates 15 to 16 minutes after its last use. A watch
 * or <code>observe</code> counts as a use. Fencing tokens keep growing after a removal.
 */
public final class DistributedElection<V> {
    private final Codec<V> v;
    final Request.Target target;

    DistributedElection(Request.Target target, Codec<V> v) {
        this.v = v;
        this.target = target;
    }

    /**
     * Waits until this client leads, and returns the term, which it holds until it is released or lost.
     * Other clients see <code>data</code>. Throws DeposedException if the candidate is evicted.
     *
     * @param options <code>data</code> (V), <code>timeout</code>
     */
    public Term stand(Option... options) {
        return step().stand(options).call();
    }

    /**
     * Returns the leader and its term, or nothing if there is no leader.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Leadership<V>> leader(Option... options) {
        return step().leader(options).call();
    }

    /**
     * Returns the leader and all waiting candidates in their order. It reads them in pages of up to 1,000
     * candidates and 256 KiB, each atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Leadership<V> leadership(Option... options) {
        return step().leadership(options).call();
    }

    /**
     * Yields the current leadership and then every change of it. <code>leader</code> is absent while
     * there is no leader. Raises the same errors as a watch.
     *
     * @param options <code>timeout</code>
     */
    public Cursor<Leadership<V>> observe(Option... options) {
        return new Observing<>(new Request(target, "/quorate.v1.ElectionService/Observe", Request.Mode.READ, options),
            in -> in.one(1, Wire.ofLeadership(v)));
    }

    /**
     * Watches the changes from now on. Their kinds are <code>led</code>, whose value is a
     * <code>Leadership</code>, and <code>vacant</code>. The options are those of <code>watch</code>.
     *
     * @param options <code>position</code> (String), <code>progress</code> (Boolean),
     * <code>timeout</code>
     */
    public Watch<ElectionEvent<V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.ElectionService/Watch", Request.Mode.READ, options)
            .option(2, Codec.STR, "position")
            .option(3, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofElectionEvent(v)), 2, 2, 2);
    }

    /**
     * Makes a candidate the next to lead, and deposes the current leader. Returns false if the candidate
     * has left the election or is deposed, as <code>promote</code>, <code>demote</code> and
     * <code>evict</code> do.
     *
     * <p>The call does not wait for the change. The cluster notifies the deposed leader, which leads
     * until it has released its term, or for at most its session timeout.
     *
     * @param options <code>timeout</code>
     */
    public boolean anoint(long candidate, Option... options) {
        return step().anoint(candidate, options).call();
    }

    /**
     * Makes a candidate the next to lead.
     *
     * @param options <code>timeout</code>
     */
    public boolean promote(long candidate, Option... options) {
        return step().promote(candidate, options).call();
    }

    /**
     * Moves a candidate to the end of the queue of candidates. If the candidate is the leader, it is
     * deposed, as by <code>anoint</code>.
     *
     * @param options <code>timeout</code>
     */
    public boolean demote(long candidate, Option... options) {
        return step().demote(candidate, options).call();
    }

    /**
     * Removes a candidate from the election. Its campaign fails with DeposedException. If the candidate
     * is the leader, it is deposed, as by <code>anoint</code>.
     *
     * @param options <code>timeout</code>
     */
    public boolean evict(long candidate, Option... options) {
        return step().evict(candidate, options).call();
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
         * Waits until this client leads, and returns the term, which it holds until it is released or lost.
         * Other clients see <code>data</code>. Throws DeposedException if the candidate is evicted.
         *
         * @param options <code>data</code> (V), <code>timeout</code>
         */
        public CompletableFuture<Term> stand(Option... options) {
            return step().stand(options).start();
        }

        /**
         * Returns the leader and its term, or nothing if there is no leader.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Leadership<V>>> leader(Option... options) {
            return step().leader(options).start();
        }

        /**
         * Returns the leader and all waiting candidates in their order. It reads them in pages of up to 1,000
         * candidates and 256 KiB, each atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Leadership<V>> leadership(Option... options) {
            return step().leadership(options).start();
        }

        /**
         * Makes a candidate the next to lead, and deposes the current leader. Returns false if the candidate
         * has left the election or is deposed, as <code>promote</code>, <code>demote</code> and
         * <code>evict</code> do.
         *
         * <p>The call does not wait for the change. The cluster notifies the deposed leader, which leads
         * until it has released its term, or for at most its session timeout.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> anoint(long candidate, Option... options) {
            return step().anoint(candidate, options).start();
        }

        /**
         * Makes a candidate the next to lead.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> promote(long candidate, Option... options) {
            return step().promote(candidate, options).start();
        }

        /**
         * Moves a candidate to the end of the queue of candidates. If the candidate is the leader, it is
         * deposed, as by <code>anoint</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> demote(long candidate, Option... options) {
            return step().demote(candidate, options).start();
        }

        /**
         * Removes a candidate from the election. Its campaign fails with DeposedException. If the candidate
         * is the leader, it is deposed, as by <code>anoint</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> evict(long candidate, Option... options) {
            return step().evict(candidate, options).start();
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
         * Waits until this client leads, and returns the term, which it holds until it is released or lost.
         * Other clients see <code>data</code>. Throws DeposedException if the candidate is evicted.
         *
         * @param options <code>data</code> (V), <code>timeout</code>
         */
        public Step<Term> stand(Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Stand", Request.Mode.TAKE, options)
                .option(2, v, "data")
                .turn(Order.Turn.WAIT)
                .grants(5)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> in.one(1, Wire.ofTerm()));
        }

        /**
         * Returns the leader and its term, or nothing if there is no leader.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Leadership<V>>> leader(Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Leader", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofLeadership(v))));
        }

        /**
         * Returns the leader and all waiting candidates in their order. It reads them in pages of up to 1,000
         * candidates and 256 KiB, each atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Leadership<V>> leadership(Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Leadership", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Wire.ofLeadership(v)));
        }

        /**
         * Makes a candidate the next to lead, and deposes the current leader. Returns false if the candidate
         * has left the election or is deposed, as <code>promote</code>, <code>demote</code> and
         * <code>evict</code> do.
         *
         * <p>The call does not wait for the change. The cluster notifies the deposed leader, which leads
         * until it has released its term, or for at most its session timeout.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> anoint(long candidate, Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Anoint", Request.Mode.WRITE, options)
                .put(2, Codec.INT, candidate, "candidate")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Makes a candidate the next to lead.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> promote(long candidate, Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Promote", Request.Mode.WRITE, options)
                .put(2, Codec.INT, candidate, "candidate")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Moves a candidate to the end of the queue of candidates. If the candidate is the leader, it is
         * deposed, as by <code>anoint</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> demote(long candidate, Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Demote", Request.Mode.WRITE, options)
                .put(2, Codec.INT, candidate, "candidate")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes a candidate from the election. Its campaign fails with DeposedException. If the candidate
         * is the leader, it is deposed, as by <code>anoint</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> evict(long candidate, Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Evict", Request.Mode.WRITE, options)
                .put(2, Codec.INT, candidate, "candidate")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.ElectionService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.ElectionService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
