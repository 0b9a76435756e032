// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * The lock of one key of a map.
 */
public final class KeyLock {
    final Request.Target target;

    KeyLock(Request.Target target) {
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
     * Waits for the lock and returns the grant, which holds it until it is released or its lease is lost.
     *
     * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
     * many clients wait. A cancelled call leaves neither a waiter nor a grant behind, which may take up
     * to a second.
     *
     * @param options <code>timeout</code>
     */
    public KeyGrant acquire(Option... options) {
        return step().acquire(options).call();
    }

    /**
     * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
     * cancelled call leaves no grant behind.
     *
     * @param options <code>timeout</code>
     */
    public Optional<KeyGrant> tryAcquire(Option... options) {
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
         * Waits for the lock and returns the grant, which holds it until it is released or its lease is lost.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many clients wait. A cancelled call leaves neither a waiter nor a grant behind, which may take up
         * to a second.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<KeyGrant> acquire(Option... options) {
            return step().acquire(options).start();
        }

        /**
         * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
         * cancelled call leaves no grant behind.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<KeyGrant>> tryAcquire(Option... options) {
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
            return new Request(target, "/quorate.v1.KeyLockService/Holder", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.KeyLockService/Waiting", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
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
        public Step<KeyGrant> acquire(Option... options) {
            return new Request(target, "/quorate.v1.KeyLockService/Acquire", Request.Mode.TAKE, options)
                .turn(Order.Turn.WAIT)
                .grants(4)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> in.one(1, Wire.ofKeyGrant()));
        }

        /**
         * Returns the grant if the lock is free, or nothing if another client holds it or waits for it. A
         * cancelled call leaves no grant behind.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<KeyGrant>> tryAcquire(Option... options) {
            return new Request(target, "/quorate.v1.KeyLockService/TryAcquire", Request.Mode.TAKE, options)
                .turn(Order.Turn.WRITE)
                .grants(4)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyGrant())));
        }
    }
}
