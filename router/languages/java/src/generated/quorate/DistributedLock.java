// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A distributed mutex: it has one holder at a time among all clients of the cluster, first come,
 * first served.
 *
 * <p>Only the fencing token, <code>grant.token</code>, protects a resource outside the cluster: send
 * the token with each request, and make the resource reject tokens below the highest that it has
 * seen. For co-located data, write in a transaction with the grant's <code>check</code>.
 *
 * <p><code>delay</code> protects resources that do not check tokens: if the client's session ends
 * before the release, the lock stays closed for this many seconds. That gives a partitioned client
 * time to notice that it has lost the lock.
 *
 * <p>The cluster removes a lock 30 to 60 seconds after its last use. Handles keep working and tokens
 * keep growing; only listings, <code>exists</code> and positions show the removal.
 */
public final class DistributedLock {
    final Request.Target target;

    DistributedLock(Request.Target target) {
        this.target = target;
    }

    /**
     * Returns the holder of the lock, or nothing. <code>read</code> sets how fresh the answer must be.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Holder> holder(Option... options) {
        return step().holder(options).call();
    }

    /**
     * Returns the number of calls that are waiting for the lock. The calls of a disconnected client are
     * counted until its session ends.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long waiting(Option... options) {
        return step().waiting(options).call();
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
     * Waits for the lock and returns the grant, which holds it until it is released or its lease is lost.
     *
     * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
     * many clients wait. A cancelled call leaves neither a waiter nor a grant behind, which may take up
     * to a second.
     *
     * @param options <code>timeout</code>
     */
    public Grant acquire(Option... options) {
        return step().acquire(options).call();
    }

    /**
     * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
     * cancelled call leaves no grant behind.
     *
     * @param options <code>timeout</code>
     */
    public Optional<Grant> tryAcquire(Option... options) {
        return step().tryAcquire(options).call();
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
         * Returns the holder of the lock, or nothing. <code>read</code> sets how fresh the answer must be.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Holder>> holder(Option... options) {
            return step().holder(options).start();
        }

        /**
         * Returns the number of calls that are waiting for the lock. The calls of a disconnected client are
         * counted until its session ends.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> waiting(Option... options) {
            return step().waiting(options).start();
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

        /**
         * Waits for the lock and returns the grant, which holds it until it is released or its lease is lost.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many clients wait. A cancelled call leaves neither a waiter nor a grant behind, which may take up
         * to a second.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Grant> acquire(Option... options) {
            return step().acquire(options).start();
        }

        /**
         * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
         * cancelled call leaves no grant behind.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<Grant>> tryAcquire(Option... options) {
            return step().tryAcquire(options).start();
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
         * Returns the holder of the lock, or nothing. <code>read</code> sets how fresh the answer must be.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Holder>> holder(Option... options) {
            return new Request(target, "/quorate.v1.LockService/Holder", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofHolder())));
        }

        /**
         * Returns the number of calls that are waiting for the lock. The calls of a disconnected client are
         * counted until its session ends.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> waiting(Option... options) {
            return new Request(target, "/quorate.v1.LockService/Waiting", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.LockService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.LockService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.LockService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }

        /**
         * Waits for the lock and returns the grant, which holds it until it is released or its lease is lost.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many clients wait. A cancelled call leaves neither a waiter nor a grant behind, which may take up
         * to a second.
         *
         * @param options <code>timeout</code>
         */
        public Step<Grant> acquire(Option... options) {
            return new Request(target, "/quorate.v1.LockService/Acquire", Request.Mode.TAKE, options)
                .turn(Order.Turn.WAIT)
                .grants(4)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> in.one(1, Wire.ofGrant()));
        }

        /**
         * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
         * cancelled call leaves no grant behind.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<Grant>> tryAcquire(Option... options) {
            return new Request(target, "/quorate.v1.LockService/TryAcquire", Request.Mode.TAKE, options)
                .turn(Order.Turn.WRITE)
                .grants(4)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofGrant())));
        }
    }
}
