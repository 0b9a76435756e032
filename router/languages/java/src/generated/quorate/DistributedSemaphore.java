// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A number of permits for all clients of the cluster, such as ten connections to a database.
 *
 * <p><code>permits</code> sets the total number of permits if this call creates the semaphore; the
 * default is 1. Other handles must pass the same number, or omit <code>permits</code>.
 * <code>configure</code> changes the number later. After that, a handle may pass the initial number,
 * the current number or a recent one.
 *
 * <p>Each grant has a fencing token, <code>permit.token</code>, higher than all earlier ones. Any
 * task may hold several grants, and permits can be released only through their grant.
 */
public final class DistributedSemaphore {
    final Request.Target target;

    DistributedSemaphore(Request.Target target) {
        this.target = target;
    }

    /**
     * Acquires <code>permits</code> permits. Waits until enough permits are free and all earlier calls
     * have been served.
     *
     * <p>Throws TooFewPermitsException if the semaphore has fewer in total, SessionLostException if the
     * lease is lost while waiting, and OverloadedException if too many calls wait. A cancelled call
     * leaves neither a request nor a grant behind; that cleanup may take up to a second.
     *
     * @param options <code>permits</code> (Long), <code>timeout</code>
     */
    public Permit acquire(Option... options) {
        return step().acquire(options).call();
    }

    /**
     * Acquires <code>permits</code> permits without waiting. Returns nothing if too few are free, or if
     * other calls are waiting. A cancelled call leaves no grant behind.
     *
     * @param options <code>permits</code> (Long), <code>timeout</code>
     */
    public Optional<Permit> tryAcquire(Option... options) {
        return step().tryAcquire(options).call();
    }

    /**
     * Changes the total number of permits. It does not matter which number this handle was opened with.
     * Held permits stay held, even if they exceed the new total. A waiting call that asks for more than
     * the new total fails with TooFewPermitsException when its turn comes.
     *
     * <p>Handles that were opened with the new number, or with a previous number, keep working.
     *
     * @param options <code>timeout</code>
     */
    public void configure(long permits, Option... options) {
        step().configure(permits, options).call();
    }

    /**
     * Returns how many permits are free.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long available(Option... options) {
        return step().available(options).call();
    }

    /**
     * Returns the total number of permits, the number of free permits, and the number of waiting calls.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public PermitCounts counts(Option... options) {
        return step().counts(options).call();
    }

    /**
     * Iterates over the grants. Each page of up to 1,000 is read atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<PermitHolder> holders(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SemaphoreService/Holders", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofPermitHolder()));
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
         * Acquires <code>permits</code> permits. Waits until enough permits are free and all earlier calls
         * have been served.
         *
         * <p>Throws TooFewPermitsException if the semaphore has fewer in total, SessionLostException if the
         * lease is lost while waiting, and OverloadedException if too many calls wait. A cancelled call
         * leaves neither a request nor a grant behind; that cleanup may take up to a second.
         *
         * @param options <code>permits</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Permit> acquire(Option... options) {
            return step().acquire(options).start();
        }

        /**
         * Acquires <code>permits</code> permits without waiting. Returns nothing if too few are free, or if
         * other calls are waiting. A cancelled call leaves no grant behind.
         *
         * @param options <code>permits</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Optional<Permit>> tryAcquire(Option... options) {
            return step().tryAcquire(options).start();
        }

        /**
         * Changes the total number of permits. It does not matter which number this handle was opened with.
         * Held permits stay held, even if they exceed the new total. A waiting call that asks for more than
         * the new total fails with TooFewPermitsException when its turn comes.
         *
         * <p>Handles that were opened with the new number, or with a previous number, keep working.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> configure(long permits, Option... options) {
            return step().configure(permits, options).start();
        }

        /**
         * Returns how many permits are free.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> available(Option... options) {
            return step().available(options).start();
        }

        /**
         * Returns the total number of permits, the number of free permits, and the number of waiting calls.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<PermitCounts> counts(Option... options) {
            return step().counts(options).start();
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
         * Acquires <code>permits</code> permits. Waits until enough permits are free and all earlier calls
         * have been served.
         *
         * <p>Throws TooFewPermitsException if the semaphore has fewer in total, SessionLostException if the
         * lease is lost while waiting, and OverloadedException if too many calls wait. A cancelled call
         * leaves neither a request nor a grant behind; that cleanup may take up to a second.
         *
         * @param options <code>permits</code> (Long), <code>timeout</code>
         */
        public Step<Permit> acquire(Option... options) {
            return new Request(target, "/quorate.v1.SemaphoreService/Acquire", Request.Mode.TAKE, options)
                .option(2, Codec.INT, "permits")
                .turn(Order.Turn.WAIT)
                .grants(5)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> in.one(1, Wire.ofPermit()));
        }

        /**
         * Acquires <code>permits</code> permits without waiting. Returns nothing if too few are free, or if
         * other calls are waiting. A cancelled call leaves no grant behind.
         *
         * @param options <code>permits</code> (Long), <code>timeout</code>
         */
        public Step<Optional<Permit>> tryAcquire(Option... options) {
            return new Request(target, "/quorate.v1.SemaphoreService/TryAcquire", Request.Mode.TAKE, options)
                .option(2, Codec.INT, "permits")
                .turn(Order.Turn.WRITE)
                .grants(5)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofPermit())));
        }

        /**
         * Changes the total number of permits. It does not matter which number this handle was opened with.
         * Held permits stay held, even if they exceed the new total. A waiting call that asks for more than
         * the new total fails with TooFewPermitsException when its turn comes.
         *
         * <p>Handles that were opened with the new number, or with a previous number, keep working.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> configure(long permits, Option... options) {
            return new Request(target, "/quorate.v1.SemaphoreService/Configure", Request.Mode.WRITE, options)
                .put(2, Codec.INT, permits, "permits")
                .step(in -> null);
        }

        /**
         * Returns how many permits are free.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> available(Option... options) {
            return new Request(target, "/quorate.v1.SemaphoreService/Available", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the total number of permits, the number of free permits, and the number of waiting calls.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<PermitCounts> counts(Option... options) {
            return new Request(target, "/quorate.v1.SemaphoreService/Counts", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Wire.ofPermitCounts()));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.SemaphoreService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.SemaphoreService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.SemaphoreService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
