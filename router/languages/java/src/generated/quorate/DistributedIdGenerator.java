// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Generates numbers that no other call ever gets, in any session and after any restart: 1, 2, 3, … If
 * the generator is deleted, a new generator with the same name continues after these numbers.
 *
 * <p>The handle fetches <code>block</code> ids at once, by default 1,000, and <code>next</code>
 * returns most of them without waiting for the cluster. So reuse the handle. If you discard it, the
 * ids that it has fetched but not returned are lost. Ids from different clients are not in the order
 * of the calls.
 */
public final class DistributedIdGenerator {
    final Request.Target target;

    DistributedIdGenerator(Request.Target target) {
        this.target = target;
    }

    /**
     * Returns an id that no other call gets.
     *
     * @param options <code>timeout</code>
     */
    public long next(Option... options) {
        return step().next(options).call();
    }

    /**
     * Returns <code>count</code> consecutive ids. They are higher than the ids of all calls that ended
     * before. Always waits for the cluster.
     *
     * @param options <code>timeout</code>
     */
    public IdRange take(long count, Option... options) {
        return step().take(count, options).call();
    }

    /**
     * Returns the highest id that any client has taken, or 0 if there is none. Clients may not have used
     * it yet.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long last(Option... options) {
        return step().last(options).call();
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
         * Returns an id that no other call gets.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> next(Option... options) {
            return step().next(options).start();
        }

        /**
         * Returns <code>count</code> consecutive ids. They are higher than the ids of all calls that ended
         * before. Always waits for the cluster.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<IdRange> take(long count, Option... options) {
            return step().take(count, options).start();
        }

        /**
         * Returns the highest id that any client has taken, or 0 if there is none. Clients may not have used
         * it yet.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> last(Option... options) {
            return step().last(options).start();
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
         * Returns an id that no other call gets.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> next(Option... options) {
            return new Request(target, "/quorate.v1.IdGeneratorService/Next", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns <code>count</code> consecutive ids. They are higher than the ids of all calls that ended
         * before. Always waits for the cluster.
         *
         * @param options <code>timeout</code>
         */
        public Step<IdRange> take(long count, Option... options) {
            return new Request(target, "/quorate.v1.IdGeneratorService/Take", Request.Mode.WRITE, options)
                .put(2, Codec.INT, count, "count")
                .turn(Order.Turn.WAIT)
                .step(in -> in.one(1, Wire.ofIdRange()));
        }

        /**
         * Returns the highest id that any client has taken, or 0 if there is none. Clients may not have used
         * it yet.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> last(Option... options) {
            return new Request(target, "/quorate.v1.IdGeneratorService/Last", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.IdGeneratorService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.IdGeneratorService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.IdGeneratorService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
