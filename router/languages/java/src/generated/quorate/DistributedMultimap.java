// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Several values for each key, shared by all clients.
 *
 * <p>A key cannot have the same value twice, and its values keep the order in which they were put.
 * Keys and values are like those of a map. 1, 1.0 and true are different values; the order of dicts'
 * keys does not matter. Putting, finding and removing a value takes the same time whether the key has
 * a million values or only a few.
 *
 * <p>A multimap has 16 partitions by default. When it is created, <code>partitions</code> can choose
 * from 1 to 1,024, and <code>pinned</code> chooses a single partition. All values of a key live in
 * the partition that the key's hash selects. Calls about one key are linearizable. A call about
 * several keys is atomic within a partition at most.
 *
 * <p>Other clients may store bytes that are not a valid value. Listings and watches return a
 * <code>UnreadableException</code> in their place.
 *
 * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
 * the session lives, a write takes effect exactly once, however often the client has to send it.
 * <code>read</code> sets the consistency level of a read; the default is the handle's.
 *
 * <p>A key can still get two equal values: if the one in another form is not among its oldest 100, or
 * if both are put at once. Rewrite such a key with <code>replaceValues</code>.
 */
public final class DistributedMultimap<K, V> {
    private final Codec<K> k;
    private final Codec<V> v;
    final Request.Target target;

    DistributedMultimap(Request.Target target, Codec<K> k, Codec<V> v) {
        this.k = k;
        this.v = v;
        this.target = target;
    }

    /**
     * Returns the values of <code>key</code> in the order in which they were put, or an empty list. Up to
     * 1,000 values and 256 KiB are read atomically; for more, see <code>values</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public List<V> get(K key, Option... options) {
        return step().get(key, options).call();
    }

    /**
     * Iterates over the values of <code>key</code>, in the order in which they were put. Each page of up
     * to 1,000 values and 256 KiB is read atomically. A value that exists during the whole iteration is
     * yielded exactly once. A value that is put or removed meanwhile may be missing.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<V> values(K key, Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.MultimapService/Values", Request.Mode.READ, options)
            .put(2, k, key, "key")
            .option(3, Wire.ofReadLevel(), "read"),
            in -> in.one(1, v));
    }

    /**
     * Returns how many values <code>key</code> has.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long count(K key, Option... options) {
        return step().count(key, options).call();
    }

    /**
     * Returns whether <code>key</code> has <code>value</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public boolean contains(K key, V value, Option... options) {
        return step().contains(key, value, options).call();
    }

    /**
     * Returns whether <code>key</code> has any value.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public boolean containsKey(K key, Option... options) {
        return step().containsKey(key, options).call();
    }

    /**
     * Adds <code>value</code> after the other values of <code>key</code>. Returns false if the key
     * already had it; then nothing changes.
     *
     * @param options <code>timeout</code>
     */
    public boolean put(K key, V value, Option... options) {
        return step().put(key, value, options).call();
    }

    /**
     * Puts (key, value) pairs in order, like <code>put</code>, and returns how many were new. The pairs
     * are sent in batches. Each batch is one atomic command, and holds up to 160 values and 1 MiB for one
     * partition. If the call fails, some batches may have taken effect.
     *
     * @param options <code>timeout</code>
     */
    public long putMany(Collection<? extends Map.Entry<K, V>> items, Option... options) {
        return step().putMany(items, options).call();
    }

    /**
     * Removes <code>value</code> from <code>key</code>. Returns false if the key did not have it.
     *
     * @param options <code>timeout</code>
     */
    public boolean remove(K key, V value, Option... options) {
        return step().remove(key, value, options).call();
    }

    /**
     * Removes all values of <code>key</code> at once, and returns how many it had.
     *
     * @param options <code>timeout</code>
     */
    public long removeAll(K key, Option... options) {
        return step().removeAll(key, options).call();
    }

    /**
     * Replaces all values of <code>key</code> with <code>values</code>. Returns the number of values that
     * the key had before.
     *
     * <p>The replacement is atomic. Throws TooLargeException for over 160 values or 1 MiB, and then
     * changes nothing.
     *
     * @param options <code>timeout</code>
     */
    public long replaceValues(K key, Collection<? extends V> values, Option... options) {
        return step().replaceValues(key, values, options).call();
    }

    /**
     * Returns the number of all values. The partitions are counted separately, not atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Returns the number of keys that have values. The partitions are counted separately, not atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long keyCount(Option... options) {
        return step().keyCount(options).call();
    }

    /**
     * Removes all values of all keys. The partitions are cleared separately, not atomically.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Iterates over (key, value) pairs. The values of one key are yielded consecutively, in their order.
     * The keys come in no particular order. The pairs are read in pages, as by <code>values</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, V>> items(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.MultimapService/Items", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyValuePair(k, v)));
    }

    /**
     * Iterates over the keys that have values, each once, in no particular order.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<K> keys(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.MultimapService/Keys", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, k));
    }

    /**
     * Watches the changes from now on. Their kinds are:
     *
     * <p>- <code>put</code>: the key has one more value, <code>event.value</code>.
     *
     * <p>- <code>removed</code>: the key has lost a value, <code>event.previous</code>.
     *
     * <p>- <code>emptied</code>: all values of the key were removed at once.
     *
     * <p>- <code>cleared</code>: all values of the partition were removed at once.
     *
     * <p>The options are those of <code>watch</code>. Without <code>previous</code>, events do not say
     * which value was removed.
     *
     * @param options <code>key</code> (K), <code>prefix</code> (K), <code>position</code> (String),
     * <code>initial</code> (Boolean), <code>previous</code> (Boolean), <code>progress</code> (Boolean),
     * <code>timeout</code>
     */
    public Watch<MultimapEvent<K, V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.MultimapService/Watch", Request.Mode.READ, options)
            .option(2, k, "key")
            .option(3, k, "prefix")
            .option(4, Codec.STR, "position")
            .option(5, Codec.BOOL, "initial")
            .option(6, Codec.BOOL, "previous")
            .option(7, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofMultimapEvent(k, v)), 2, 4, 4, 5);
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
         * Returns the values of <code>key</code> in the order in which they were put, or an empty list. Up to
         * 1,000 values and 256 KiB are read atomically; for more, see <code>values</code>.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<List<V>> get(K key, Option... options) {
            return step().get(key, options).start();
        }

        /**
         * Returns how many values <code>key</code> has.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> count(K key, Option... options) {
            return step().count(key, options).start();
        }

        /**
         * Returns whether <code>key</code> has <code>value</code>.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Boolean> contains(K key, V value, Option... options) {
            return step().contains(key, value, options).start();
        }

        /**
         * Returns whether <code>key</code> has any value.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Boolean> containsKey(K key, Option... options) {
            return step().containsKey(key, options).start();
        }

        /**
         * Adds <code>value</code> after the other values of <code>key</code>. Returns false if the key
         * already had it; then nothing changes.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> put(K key, V value, Option... options) {
            return step().put(key, value, options).start();
        }

        /**
         * Puts (key, value) pairs in order, like <code>put</code>, and returns how many were new. The pairs
         * are sent in batches. Each batch is one atomic command, and holds up to 160 values and 1 MiB for one
         * partition. If the call fails, some batches may have taken effect.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> putMany(Collection<? extends Map.Entry<K, V>> items, Option... options) {
            return step().putMany(items, options).start();
        }

        /**
         * Removes <code>value</code> from <code>key</code>. Returns false if the key did not have it.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> remove(K key, V value, Option... options) {
            return step().remove(key, value, options).start();
        }

        /**
         * Removes all values of <code>key</code> at once, and returns how many it had.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> removeAll(K key, Option... options) {
            return step().removeAll(key, options).start();
        }

        /**
         * Replaces all values of <code>key</code> with <code>values</code>. Returns the number of values that
         * the key had before.
         *
         * <p>The replacement is atomic. Throws TooLargeException for over 160 values or 1 MiB, and then
         * changes nothing.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> replaceValues(K key, Collection<? extends V> values, Option... options) {
            return step().replaceValues(key, values, options).start();
        }

        /**
         * Returns the number of all values. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Returns the number of keys that have values. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> keyCount(Option... options) {
            return step().keyCount(options).start();
        }

        /**
         * Removes all values of all keys. The partitions are cleared separately, not atomically.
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
         * Returns the values of <code>key</code> in the order in which they were put, or an empty list. Up to
         * 1,000 values and 256 KiB are read atomically; for more, see <code>values</code>.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<List<V>> get(K key, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Get", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.list(1, v));
        }

        /**
         * Returns how many values <code>key</code> has.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> count(K key, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Count", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns whether <code>key</code> has <code>value</code>.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Boolean> contains(K key, V value, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Contains", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .option(4, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .compares(v, 0, 2, 3, 0, 0,
                    new Comparison.Reader("/quorate.v1.MultimapService/Values", 3, true))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns whether <code>key</code> has any value.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Boolean> containsKey(K key, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/ContainsKey", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Adds <code>value</code> after the other values of <code>key</code>. Returns false if the key
         * already had it; then nothing changes.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> put(K key, V value, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Put", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Puts (key, value) pairs in order, like <code>put</code>, and returns how many were new. The pairs
         * are sent in batches. Each batch is one atomic command, and holds up to 160 values and 1 MiB for one
         * partition. If the call fails, some batches may have taken effect.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> putMany(Collection<? extends Map.Entry<K, V>> items, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/PutMany", Request.Mode.WRITE, options)
                .split(2, Wire.ofKeyValuePair(k, v), items)
                .step(in -> in.sum(1));
        }

        /**
         * Removes <code>value</code> from <code>key</code>. Returns false if the key did not have it.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> remove(K key, V value, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Remove", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .compares(v, 0, 2, 3, 0, 0,
                    new Comparison.Reader("/quorate.v1.MultimapService/Values", 3, true))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes all values of <code>key</code> at once, and returns how many it had.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> removeAll(K key, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/RemoveAll", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Replaces all values of <code>key</code> with <code>values</code>. Returns the number of values that
         * the key had before.
         *
         * <p>The replacement is atomic. Throws TooLargeException for over 160 values or 1 MiB, and then
         * changes nothing.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> replaceValues(K key, Collection<? extends V> values, Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/ReplaceValues", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .putAll(3, v, values)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the number of all values. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the number of keys that have values. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> keyCount(Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/KeyCount", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes all values of all keys. The partitions are cleared separately, not atomically.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.MultimapService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.MultimapService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
