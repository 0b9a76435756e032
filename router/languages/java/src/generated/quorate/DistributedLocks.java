// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Several locks, acquired all or none.
 *
 * <p>Every client acquires the locks in the order of their names, whatever the order in the call, so
 * callers never wait for each other in a circle. While a call waits for one lock, it holds the locks
 * whose names sort earlier. A program that acquires several of these locks in separate calls must use
 * the same order.
 *
 * <p>A name refers to the same lock here as in <code>client.lock</code>.
 */
public final class DistributedLocks {
    final Request.Target target;

    DistributedLocks(Request.Target target) {
        this.target = target;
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
    public HeldLocks acquire(Option... options) {
        return step().acquire(options).call();
    }

    /**
     * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
     * cancelled call leaves no grant behind.
     *
     * @param options <code>timeout</code>
     */
    public Optional<HeldLocks> tryAcquire(Option... options) {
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
         * Waits for the lock and returns the grant, which holds it until it is released or its lease is lost.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many clients wait. A cancelled call leaves neither a waiter nor a grant behind, which may take up
         * to a second.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<HeldLocks> acquire(Option... options) {
            return step().acquire(options).start();
        }

        /**
         * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
         * cancelled call leaves no grant behind.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<HeldLocks>> tryAcquire(Option... options) {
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
         * Waits for the lock and returns the grant, which holds it until it is released or its lease is lost.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many clients wait. A cancelled call leaves neither a waiter nor a grant behind, which may take up
         * to a second.
         *
         * @param options <code>timeout</code>
         */
        public Step<HeldLocks> acquire(Option... options) {
            return new Request(target, "/quorate.v1.LocksService/Acquire", Request.Mode.TAKE, options)
                .turn(Order.Turn.WAIT)
                .grants(5)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> in.one(1, Wire.ofHeldLocks()));
        }

        /**
         * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
         * cancelled call leaves no grant behind.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<HeldLocks>> tryAcquire(Option... options) {
            return new Request(target, "/quorate.v1.LocksService/TryAcquire", Request.Mode.TAKE, options)
                .turn(Order.Turn.WRITE)
                .grants(5)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofHeldLocks())));
        }
    }
}
