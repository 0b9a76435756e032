// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.UnaryOperator;

/**
 * One value, shared by all clients. It is unset until first written.
 *
 * <p>The value is null, bool, int (64-bit), float, str, bytes, list, dict with str keys, or datetime
 * with a time zone, at most 1 MiB encoded and 16 deep. Anything else fails with
 * InvalidArgumentException, or TooLargeException, before it is sent. Dicts keep the order of their
 * keys. Where values are compared, 1, 1.0 and true differ, and the order of keys does not matter. A
 * value that is unset reads as nothing.
 *
 * <p>Other clients may store bytes that are not a valid value. <code>get</code> and
 * <code>getAndSet</code> then raise <code>UnreadableException</code>. <code>entry</code> and watches
 * return an <code>UnreadableException</code> in place of the value. An unreadable value can be set
 * again or unset like any other value.
 *
 * <p><code>ttl</code> is a time to live in seconds, above 0. It is measured on the cluster's
 * replicated clock. A value never expires early, but may stay visible a little longer. That clock
 * stands still while the cluster is down. Without <code>ttl</code>, <code>set</code> and
 * <code>getAndSet</code> make the value permanent, while <code>replace</code>,
 * <code>compareAndSet</code> and <code>compute</code> keep its expiry.
 *
 * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
 * the session lives, a write takes effect exactly once, however often the client has to send it.
 * <code>read</code> sets the consistency level of a read; the default is the handle's.
 */
public final class DistributedValue<V> {
    private final Codec<V> v;
    final Request.Target target;

    DistributedValue(Request.Target target, Codec<V> v) {
        this.v = v;
        this.target = target;
    }

    /**
     * Returns the value, or nothing if it is unset. Throws UnreadableException if the stored bytes are
     * not a valid value.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<V> get(Option... options) {
        return step().get(options).call();
    }

    /**
     * Returns the value with its revisions and expiry, or nothing if it is unset.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Entry<V>> entry(Option... options) {
        return step().entry(options).call();
    }

    /**
     * Returns whether the value has <code>revision</code>, where 0 means that it is unset.
     *
     * <p>As a step of a transaction, it fails the transaction if the revision differs. So the other steps
     * can depend on a value that the transaction does not write. The check changes nothing, causes no
     * event, and needs only the right to read.
     *
     * @param options <code>timeout</code>
     */
    public boolean check(long revision, Option... options) {
        return step().check(revision, options).call();
    }

    /**
     * Sets the value and returns its new revision.
     *
     * @param options <code>ttl</code> (Duration), <code>timeout</code>
     */
    public long set(V value, Option... options) {
        return step().set(value, options).call();
    }

    /**
     * Sets the value and returns the one it replaced, or nothing if it was unset. If the replaced bytes
     * were not a valid value, the new one is still set, and UnreadableException is raised.
     *
     * @param options <code>ttl</code> (Duration), <code>timeout</code>
     */
    public Optional<V> getAndSet(V value, Option... options) {
        return step().getAndSet(value, options).call();
    }

    /**
     * Sets the value if it still has <code>revision</code>, where 0 means that it is unset. Returns
     * whether it did.
     *
     * @param options <code>ttl</code> (Duration), <code>timeout</code>
     */
    public boolean replace(V value, long revision, Option... options) {
        return step().replace(value, revision, options).call();
    }

    /**
     * Sets the value to <code>updated</code> if the current value is <code>old</code>. Returns whether it
     * did. If <code>old</code> is nothing, an unset value matches too. The two encoded values together
     * may have at most 1 MiB. To compare by revision, see <code>replace</code>.
     *
     * <p>An equal value matches even if it is stored in another form, such as a dict with its keys in
     * another order. If the stored bytes differ from the encoding of <code>old</code>, the call can take
     * two more round trips.
     *
     * @param options <code>ttl</code> (Duration), <code>timeout</code>
     */
    public boolean compareAndSet(V old, V updated, Option... options) {
        return step().compareAndSet(old, updated, options).call();
    }

    /**
     * Unsets the value, and returns whether it did. If <code>revision</code> is given, the value is unset
     * only if it still has that revision.
     *
     * @param options <code>revision</code> (Long), <code>timeout</code>
     */
    public boolean unset(Option... options) {
        return step().unset(options).call();
    }

    /**
     * Watches the changes from now on. Their kinds are <code>put</code>, <code>removed</code> and
     * <code>expired</code>. The options are those of <code>watch</code>.
     *
     * @param options <code>position</code> (String), <code>initial</code> (Boolean),
     * <code>previous</code> (Boolean), <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<ValueEvent<V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.ValueService/Watch", Request.Mode.READ, options)
            .option(2, Codec.STR, "position")
            .option(3, Codec.BOOL, "initial")
            .option(4, Codec.BOOL, "previous")
            .option(5, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofValueEvent(v)), 2, 2, 2, 3);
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
     * Stores the function's result, and returns it. The function gets the present value, or null if there is
     * none. If another client writes meanwhile, it is called again. The options are those of {@code replace}.
     *
     * <p>The entry keeps the stored fields that the class lacks, and its lifetime unless an option names another.
     * Throws InvalidArgumentException if such a field is in a list or set that has changed and is not empty.
     */
    public V compute(UnaryOperator<V> function, Option... options) {
        long deadline = Clock.deadline(new Options("compute", options).take("timeout", Codec.SECONDS));
        var raw = new DistributedValue<>(target, Codec.BYTES);
        while (true) {
            var old = raw.entry(Options.until(deadline, Option.read(ReadLevel.LINEARIZABLE))).orElse(null);
            V value = function.apply(old == null ? null : v.decode(old.value()));
            byte[] data = (byte[]) v.write().apply(value);
            if (old != null) data = UnknownFields.keep(v, old.value(), data);
            var rest = Options.until(deadline, options);
            if (raw.replace(data, old == null ? 0 : old.revision(), rest)) {
                return value;
            }
        }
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
         * Returns the value, or nothing if it is unset. Throws UnreadableException if the stored bytes are
         * not a valid value.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<V>> get(Option... options) {
            return step().get(options).start();
        }

        /**
         * Returns the value with its revisions and expiry, or nothing if it is unset.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Entry<V>>> entry(Option... options) {
            return step().entry(options).start();
        }

        /**
         * Returns whether the value has <code>revision</code>, where 0 means that it is unset.
         *
         * <p>As a step of a transaction, it fails the transaction if the revision differs. So the other steps
         * can depend on a value that the transaction does not write. The check changes nothing, causes no
         * event, and needs only the right to read.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> check(long revision, Option... options) {
            return step().check(revision, options).start();
        }

        /**
         * Sets the value and returns its new revision.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Long> set(V value, Option... options) {
            return step().set(value, options).start();
        }

        /**
         * Sets the value and returns the one it replaced, or nothing if it was unset. If the replaced bytes
         * were not a valid value, the new one is still set, and UnreadableException is raised.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Optional<V>> getAndSet(V value, Option... options) {
            return step().getAndSet(value, options).start();
        }

        /**
         * Sets the value if it still has <code>revision</code>, where 0 means that it is unset. Returns
         * whether it did.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Boolean> replace(V value, long revision, Option... options) {
            return step().replace(value, revision, options).start();
        }

        /**
         * Sets the value to <code>updated</code> if the current value is <code>old</code>. Returns whether it
         * did. If <code>old</code> is nothing, an unset value matches too. The two encoded values together
         * may have at most 1 MiB. To compare by revision, see <code>replace</code>.
         *
         * <p>An equal value matches even if it is stored in another form, such as a dict with its keys in
         * another order. If the stored bytes differ from the encoding of <code>old</code>, the call can take
         * two more round trips.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Boolean> compareAndSet(V old, V updated, Option... options) {
            return step().compareAndSet(old, updated, options).start();
        }

        /**
         * Unsets the value, and returns whether it did. If <code>revision</code> is given, the value is unset
         * only if it still has that revision.
         *
         * @param options <code>revision</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Boolean> unset(Option... options) {
            return step().unset(options).start();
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
         * Returns the value, or nothing if it is unset. Throws UnreadableException if the stored bytes are
         * not a valid value.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<V>> get(Option... options) {
            return new Request(target, "/quorate.v1.ValueService/Get", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, v)));
        }

        /**
         * Returns the value with its revisions and expiry, or nothing if it is unset.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Entry<V>>> entry(Option... options) {
            return new Request(target, "/quorate.v1.ValueService/Entry", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofEntry(v))));
        }

        /**
         * Returns whether the value has <code>revision</code>, where 0 means that it is unset.
         *
         * <p>As a step of a transaction, it fails the transaction if the revision differs. So the other steps
         * can depend on a value that the transaction does not write. The check changes nothing, causes no
         * event, and needs only the right to read.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> check(long revision, Option... options) {
            return new Request(target, "/quorate.v1.ValueService/Check", Request.Mode.READ, options)
                .put(2, Codec.INT, revision, "revision")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the value and returns its new revision.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<Long> set(V value, Option... options) {
            return new Request(target, "/quorate.v1.ValueService/Set", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .option(3, Codec.SECONDS, "ttl")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Sets the value and returns the one it replaced, or nothing if it was unset. If the replaced bytes
         * were not a valid value, the new one is still set, and UnreadableException is raised.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<Optional<V>> getAndSet(V value, Option... options) {
            return new Request(target, "/quorate.v1.ValueService/GetAndSet", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .option(3, Codec.SECONDS, "ttl")
                .turn(Order.Turn.WRITE)
                .step(in -> Optional.ofNullable(in.optional(1, v)));
        }

        /**
         * Sets the value if it still has <code>revision</code>, where 0 means that it is unset. Returns
         * whether it did.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<Boolean> replace(V value, long revision, Option... options) {
            return new Request(target, "/quorate.v1.ValueService/Replace", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .put(3, Codec.INT, revision, "revision")
                .option(4, Codec.SECONDS, "ttl")
                .turn(Order.Turn.WRITE)
                .compares(v, 0, 0, 2, 0, 3,
                    new Comparison.Reader("/quorate.v1.ValueService/Entry", 2, false))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the value to <code>updated</code> if the current value is <code>old</code>. Returns whether it
         * did. If <code>old</code> is nothing, an unset value matches too. The two encoded values together
         * may have at most 1 MiB. To compare by revision, see <code>replace</code>.
         *
         * <p>An equal value matches even if it is stored in another form, such as a dict with its keys in
         * another order. If the stored bytes differ from the encoding of <code>old</code>, the call can take
         * two more round trips.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<Boolean> compareAndSet(V old, V updated, Option... options) {
            return new Request(target, "/quorate.v1.ValueService/CompareAndSet", Request.Mode.WRITE, options)
                .put(2, v, old, "old")
                .put(3, v, updated, "updated")
                .option(4, Codec.SECONDS, "ttl")
                .turn(Order.Turn.WRITE)
                .compares(v, 0, 0, 2, 3, 0,
                    new Comparison.Reader("/quorate.v1.ValueService/Get", 2, false))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Unsets the value, and returns whether it did. If <code>revision</code> is given, the value is unset
         * only if it still has that revision.
         *
         * @param options <code>revision</code> (Long), <code>timeout</code>
         */
        public Step<Boolean> unset(Option... options) {
            return new Request(target, "/quorate.v1.ValueService/Unset", Request.Mode.WRITE, options)
                .option(2, Codec.INT, "revision")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.ValueService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.ValueService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.ValueService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
