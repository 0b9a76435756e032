// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A signed 64-bit integer shared by all clients. It is 0 until first written.
 *
 * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
 * the session lives, a write takes effect exactly once, however often the client has to send it.
 * Arguments must be ints of 64 bits; anything else fails with InvalidArgumentException.
 * <code>read</code> sets the consistency level of a read; the default is the handle's.
 */
public final class DistributedCounter {
    final Request.Target target;

    DistributedCounter(Request.Target target) {
        this.target = target;
    }

    /**
     * Returns the number.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long get(Option... options) {
        return step().get(options).call();
    }

    /**
     * Sets the number and returns the revision of the change.
     *
     * @param options <code>timeout</code>
     */
    public long set(long n, Option... options) {
        return step().set(n, options).call();
    }

    /**
     * Adds <code>n</code>, which may be negative, and returns the new number. Throws
     * OverflowRefusedException if it would not fit into 64 bits; the number is then unchanged.
     *
     * @param options <code>timeout</code>
     */
    public long add(long n, Option... options) {
        return step().add(n, options).call();
    }

    /**
     * Adds 1; see <code>add</code>.
     *
     * @param options <code>timeout</code>
     */
    public long increment(Option... options) {
        return step().increment(options).call();
    }

    /**
     * Subtracts 1; see <code>add</code>.
     *
     * @param options <code>timeout</code>
     */
    public long decrement(Option... options) {
        return step().decrement(options).call();
    }

    /**
     * Adds <code>n</code> and returns the previous number; see <code>add</code>.
     *
     * @param options <code>timeout</code>
     */
    public long getAndAdd(long n, Option... options) {
        return step().getAndAdd(n, options).call();
    }

    /**
     * Sets the number to <code>updated</code> if it is <code>old</code>. Returns whether it did.
     *
     * @param options <code>timeout</code>
     */
    public boolean compareAndSet(long old, long updated, Option... options) {
        return step().compareAndSet(old, updated, options).call();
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
         * Returns the number.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> get(Option... options) {
            return step().get(options).start();
        }

        /**
         * Sets the number and returns the revision of the change.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> set(long n, Option... options) {
            return step().set(n, options).start();
        }

        /**
         * Adds <code>n</code>, which may be negative, and returns the new number. Throws
         * OverflowRefusedException if it would not fit into 64 bits; the number is then unchanged.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> add(long n, Option... options) {
            return step().add(n, options).start();
        }

        /**
         * Adds 1; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> increment(Option... options) {
            return step().increment(options).start();
        }

        /**
         * Subtracts 1; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> decrement(Option... options) {
            return step().decrement(options).start();
        }

        /**
         * Adds <code>n</code> and returns the previous number; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> getAndAdd(long n, Option... options) {
            return step().getAndAdd(n, options).start();
        }

        /**
         * Sets the number to <code>updated</code> if it is <code>old</code>. Returns whether it did.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> compareAndSet(long old, long updated, Option... options) {
            return step().compareAndSet(old, updated, options).start();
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
         * Returns the number.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> get(Option... options) {
            return new Request(target, "/quorate.v1.CounterService/Get", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Sets the number and returns the revision of the change.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> set(long n, Option... options) {
            return new Request(target, "/quorate.v1.CounterService/Set", Request.Mode.WRITE, options)
                .put(2, Codec.INT, n, "n")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds <code>n</code>, which may be negative, and returns the new number. Throws
         * OverflowRefusedException if it would not fit into 64 bits; the number is then unchanged.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> add(long n, Option... options) {
            return new Request(target, "/quorate.v1.CounterService/Add", Request.Mode.WRITE, options)
                .put(2, Codec.INT, n, "n")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds 1; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> increment(Option... options) {
            return new Request(target, "/quorate.v1.CounterService/Increment", Request.Mode.WRITE, options)
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Subtracts 1; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> decrement(Option... options) {
            return new Request(target, "/quorate.v1.CounterService/Decrement", Request.Mode.WRITE, options)
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds <code>n</code> and returns the previous number; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> getAndAdd(long n, Option... options) {
            return new Request(target, "/quorate.v1.CounterService/GetAndAdd", Request.Mode.WRITE, options)
                .put(2, Codec.INT, n, "n")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Sets the number to <code>updated</code> if it is <code>old</code>. Returns whether it did.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> compareAndSet(long old, long updated, Option... options) {
            return new Request(target, "/quorate.v1.CounterService/CompareAndSet", Request.Mode.WRITE, options)
                .put(2, Codec.INT, old, "old")
                .put(3, Codec.INT, updated, "updated")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.CounterService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.CounterService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.CounterService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
