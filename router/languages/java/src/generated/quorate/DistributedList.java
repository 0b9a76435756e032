// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Collection;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Elements by index, shared by all clients.
 *
 * <p>Elements can be the same values as in a map. Indexes work as in Python: they start at 0, and
 * negative indexes count from the end. Each call is atomic. Access by index is fast even with
 * millions of elements. Other clients may insert and remove elements at any time, so an index that
 * you learned earlier may now refer to another element.
 *
 * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
 * the session lives, a write takes effect exactly once, however often the client has to send it.
 * <code>read</code> sets the consistency level of a read; the default is the handle's.
 */
public final class DistributedList<V> {
    private final Codec<V> v;
    final Request.Target target;

    DistributedList(Request.Target target, Codec<V> v) {
        this.v = v;
        this.target = target;
    }

    /**
     * Appends <code>value</code> and returns the revision of the change.
     *
     * @param options <code>timeout</code>
     */
    public long append(V value, Option... options) {
        return step().append(value, options).call();
    }

    /**
     * Inserts <code>value</code> before the element at <code>index</code>, like a Python list, and
     * returns the revision of the change.
     *
     * @param options <code>timeout</code>
     */
    public long insert(long index, V value, Option... options) {
        return step().insert(index, value, options).call();
    }

    /**
     * Appends the values in their order. The call is split into commands. Each command atomically appends
     * up to 200 values and 1 MiB. If the call fails, the first commands may have taken effect.
     *
     * @param options <code>timeout</code>
     */
    public void extend(Collection<? extends V> values, Option... options) {
        step().extend(values, options).call();
    }

    /**
     * Returns the element at <code>index</code>. Throws NotFoundException if there is none.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public V get(long index, Option... options) {
        return step().get(index, options).call();
    }

    /**
     * Replaces the element at <code>index</code> and returns the revision of the change. Throws
     * NotFoundException if there is none.
     *
     * @param options <code>timeout</code>
     */
    public long set(long index, V value, Option... options) {
        return step().set(index, value, options).call();
    }

    /**
     * Removes the element at <code>index</code> and returns it. Throws NotFoundException if there is
     * none. An element whose bytes are not a valid value is removed, too, but UnreadableException is
     * raised.
     *
     * @param options <code>index</code> (Long), <code>timeout</code>
     */
    public V pop(Option... options) {
        return step().pop(options).call();
    }

    /**
     * Removes the first element that equals <code>value</code>. Returns false if there is none. It
     * searches as <code>index</code> does, and searches again if the element moved before it was removed.
     *
     * @param options <code>timeout</code>
     */
    public boolean remove(V value, Option... options) {
        return step().remove(value, options).call();
    }

    /**
     * Returns the index of the first element from <code>start</code> on that equals <code>value</code>,
     * or nothing. The values 1, 1.0 and true count as different; the order of dicts' keys does not
     * matter.
     *
     * <p>Each query searches 2,000 elements. The search misses no element that exists throughout, even if
     * its index changes. For a value that contains a dict with several keys, the client reads the
     * elements itself, like <code>slice</code>.
     *
     * @param options <code>start</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Long> index(V value, Option... options) {
        return step().index(value, options).call();
    }

    /**
     * Returns the number of elements.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Removes all elements, at once.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Iterates over the elements from <code>start</code> up to but not including <code>stop</code>
     * (absent: to the end). Neither index may be negative. Each page of up to 1,000 elements and 256 KiB
     * is read atomically.
     *
     * <p>If clients insert or remove elements meanwhile, the loop goes on after the last element that it
     * has read, so no element comes twice or is skipped. It ends after <code>stop - start</code>
     * elements. Throws CompactedException if the loop is so slow that these changes leave the history
     * between two pages.
     *
     * @param options <code>start</code> (Long), <code>stop</code> (Long), <code>read</code> (ReadLevel),
     * <code>timeout</code>
     */
    public Cursor<V> slice(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.ListService/Slice", Request.Mode.READ, options)
            .option(2, Codec.INT, "start")
            .option(3, Codec.INT, "stop")
            .option(4, Wire.ofReadLevel(), "read"),
            in -> in.one(1, v));
    }

    /**
     * Watches the changes from now on. Their kinds are <code>inserted</code>, <code>put</code>
     * (replaced), <code>removed</code> and <code>cleared</code>; an event's key is the element's index at
     * the time of the change. The options are those of <code>watch</code>.
     *
     * <p>With <code>initial</code>, the elements come first, as <code>listed</code> events. Changes to
     * elements that are already listed may come in between. So a local copy of the list stays correct if
     * you apply each event at its index, and treat <code>listed</code> like <code>inserted</code>.
     *
     * @param options <code>position</code> (String), <code>initial</code> (Boolean),
     * <code>previous</code> (Boolean), <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<ListEvent<V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.ListService/Watch", Request.Mode.READ, options)
            .option(2, Codec.STR, "position")
            .option(3, Codec.BOOL, "initial")
            .option(4, Codec.BOOL, "previous")
            .option(5, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofListEvent(v)), 2, 2, 2, 3);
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
         * Appends <code>value</code> and returns the revision of the change.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> append(V value, Option... options) {
            return step().append(value, options).start();
        }

        /**
         * Inserts <code>value</code> before the element at <code>index</code>, like a Python list, and
         * returns the revision of the change.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> insert(long index, V value, Option... options) {
            return step().insert(index, value, options).start();
        }

        /**
         * Appends the values in their order. The call is split into commands. Each command atomically appends
         * up to 200 values and 1 MiB. If the call fails, the first commands may have taken effect.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> extend(Collection<? extends V> values, Option... options) {
            return step().extend(values, options).start();
        }

        /**
         * Returns the element at <code>index</code>. Throws NotFoundException if there is none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<V> get(long index, Option... options) {
            return step().get(index, options).start();
        }

        /**
         * Replaces the element at <code>index</code> and returns the revision of the change. Throws
         * NotFoundException if there is none.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> set(long index, V value, Option... options) {
            return step().set(index, value, options).start();
        }

        /**
         * Removes the element at <code>index</code> and returns it. Throws NotFoundException if there is
         * none. An element whose bytes are not a valid value is removed, too, but UnreadableException is
         * raised.
         *
         * @param options <code>index</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<V> pop(Option... options) {
            return step().pop(options).start();
        }

        /**
         * Removes the first element that equals <code>value</code>. Returns false if there is none. It
         * searches as <code>index</code> does, and searches again if the element moved before it was removed.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> remove(V value, Option... options) {
            return step().remove(value, options).start();
        }

        /**
         * Returns the index of the first element from <code>start</code> on that equals <code>value</code>,
         * or nothing. The values 1, 1.0 and true count as different; the order of dicts' keys does not
         * matter.
         *
         * <p>Each query searches 2,000 elements. The search misses no element that exists throughout, even if
         * its index changes. For a value that contains a dict with several keys, the client reads the
         * elements itself, like <code>slice</code>.
         *
         * @param options <code>start</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Long>> index(V value, Option... options) {
            return step().index(value, options).start();
        }

        /**
         * Returns the number of elements.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Removes all elements, at once.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> clear(Option... options) {
            return step().clear(options).start();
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
         * Appends <code>value</code> and returns the revision of the change.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> append(V value, Option... options) {
            return new Request(target, "/quorate.v1.ListService/Append", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Inserts <code>value</code> before the element at <code>index</code>, like a Python list, and
         * returns the revision of the change.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> insert(long index, V value, Option... options) {
            return new Request(target, "/quorate.v1.ListService/Insert", Request.Mode.WRITE, options)
                .put(2, Codec.INT, index, "index")
                .put(3, v, value, "value")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Appends the values in their order. The call is split into commands. Each command atomically appends
         * up to 200 values and 1 MiB. If the call fails, the first commands may have taken effect.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> extend(Collection<? extends V> values, Option... options) {
            return new Request(target, "/quorate.v1.ListService/Extend", Request.Mode.WRITE, options)
                .split(2, v, values)
                .step(in -> null);
        }

        /**
         * Returns the element at <code>index</code>. Throws NotFoundException if there is none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<V> get(long index, Option... options) {
            return new Request(target, "/quorate.v1.ListService/Get", Request.Mode.READ, options)
                .put(2, Codec.INT, index, "index")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, v));
        }

        /**
         * Replaces the element at <code>index</code> and returns the revision of the change. Throws
         * NotFoundException if there is none.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> set(long index, V value, Option... options) {
            return new Request(target, "/quorate.v1.ListService/Set", Request.Mode.WRITE, options)
                .put(2, Codec.INT, index, "index")
                .put(3, v, value, "value")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes the element at <code>index</code> and returns it. Throws NotFoundException if there is
         * none. An element whose bytes are not a valid value is removed, too, but UnreadableException is
         * raised.
         *
         * @param options <code>index</code> (Long), <code>timeout</code>
         */
        public Step<V> pop(Option... options) {
            return new Request(target, "/quorate.v1.ListService/Pop", Request.Mode.WRITE, options)
                .option(2, Codec.INT, "index")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, v));
        }

        /**
         * Removes the first element that equals <code>value</code>. Returns false if there is none. It
         * searches as <code>index</code> does, and searches again if the element moved before it was removed.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> remove(V value, Option... options) {
            return new Request(target, "/quorate.v1.ListService/Remove", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .compares(v, 0, 0, 2, 0, 0,
                    new Comparison.Reader("/quorate.v1.ListService/Slice", 4, true))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns the index of the first element from <code>start</code> on that equals <code>value</code>,
         * or nothing. The values 1, 1.0 and true count as different; the order of dicts' keys does not
         * matter.
         *
         * <p>Each query searches 2,000 elements. The search misses no element that exists throughout, even if
         * its index changes. For a value that contains a dict with several keys, the client reads the
         * elements itself, like <code>slice</code>.
         *
         * @param options <code>start</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Long>> index(V value, Option... options) {
            return new Request(target, "/quorate.v1.ListService/Index", Request.Mode.READ, options)
                .put(2, v, value, "value")
                .option(3, Codec.INT, "start")
                .option(4, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .compares(v, 0, 0, 2, 0, 0,
                    new Comparison.Reader("/quorate.v1.ListService/Slice", 4, true))
                .step(in -> Optional.ofNullable(in.optional(1, Codec.INT)));
        }

        /**
         * Returns the number of elements.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.ListService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes all elements, at once.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.ListService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.ListService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.ListService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.ListService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
