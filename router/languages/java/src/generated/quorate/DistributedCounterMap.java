// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A signed 64-bit integer for each key, shared by all clients. It also serves as a multiset.
 *
 * <p>Keys are str, bytes or int, like those of a map. A key without an entry counts as 0. Numbers may
 * be negative, and a number that becomes 0 stays until <code>remove</code> or
 * <code>removeZeros</code>.
 *
 * <p>As a multiset, a key is an element and its number says how often it is there.
 * <code>addMany</code> adds elements, <code>discard</code> removes copies of an element but never
 * goes below 0, <code>total</code> counts all of them, and <code>mostCommon</code> lists the most
 * frequent ones.
 *
 * <p>A counter map has 16 partitions by default. When you create it, <code>partitions</code> sets
 * another count (1 to 1,024), and <code>pinned</code> gives it a single partition. The hash of a key
 * selects its partition. Calls about one key are linearizable. A call about several keys is at best
 * atomic within each partition.
 *
 * <p>Watches report <code>put</code> with the new number, <code>removed</code> and
 * <code>cleared</code>.
 *
 * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
 * the session lives, a write takes effect exactly once, however often the client has to send it.
 * Numbers must be ints of 64 bits; anything else fails with InvalidArgumentException.
 * <code>read</code> sets the consistency level of a read; the default is the handle's.
 */
public final class DistributedCounterMap<K> {
    private final Codec<K> k;
    final Request.Target target;

    DistributedCounterMap(Request.Target target, Codec<K> k) {
        this.k = k;
        this.target = target;
    }

    /**
     * Returns the number of <code>key</code>; 0 if it has no entry.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long get(K key, Option... options) {
        return step().get(key, options).call();
    }

    /**
     * Returns whether <code>key</code> has an entry, whose number may be 0.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public boolean contains(K key, Option... options) {
        return step().contains(key, options).call();
    }

    /**
     * Returns the numbers of those <code>keys</code> that have entries. A linearizable read shows all
     * keys at one moment, as <code>getMany</code> does.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Map<K, Long> getMany(Collection<? extends K> keys, Option... options) {
        return step().getMany(keys, options).call();
    }

    /**
     * Sets the number of <code>key</code> and returns the revision of the change.
     *
     * @param options <code>timeout</code>
     */
    public long set(K key, long n, Option... options) {
        return step().set(key, n, options).call();
    }

    /**
     * Adds <code>n</code>, which may be negative, to the number of <code>key</code> and returns the sum.
     * Throws OverflowRefusedException if it would not fit into 64 bits; the number is then unchanged.
     *
     * @param options <code>timeout</code>
     */
    public long add(K key, long n, Option... options) {
        return step().add(key, n, options).call();
    }

    /**
     * Adds 1; see <code>add</code>.
     *
     * @param options <code>timeout</code>
     */
    public long increment(K key, Option... options) {
        return step().increment(key, options).call();
    }

    /**
     * Subtracts 1; see <code>add</code>. The number may become negative, unlike with
     * <code>discard</code>.
     *
     * @param options <code>timeout</code>
     */
    public long decrement(K key, Option... options) {
        return step().decrement(key, options).call();
    }

    /**
     * Adds <code>n</code> and returns the previous number; see <code>add</code>.
     *
     * @param options <code>timeout</code>
     */
    public long getAndAdd(K key, long n, Option... options) {
        return step().getAndAdd(key, n, options).call();
    }

    /**
     * Sets the number of <code>key</code> to <code>updated</code> if it is <code>old</code>. Returns
     * whether it did. A missing entry counts as 0.
     *
     * @param options <code>timeout</code>
     */
    public boolean compareAndSet(K key, long old, long updated, Option... options) {
        return step().compareAndSet(key, old, updated, options).call();
    }

    /**
     * Adds a number to each key of a mapping, or 1 for each element of another iterable, like
     * <code>collections.Counter.update</code>.
     *
     * <p>The call is split into commands. Each command atomically changes up to 150 keys of one
     * partition. Throws OverflowRefusedException like <code>add</code>. If the call fails, some commands
     * may have taken effect.
     *
     * @param options <code>timeout</code>
     */
    public void addMany(Map<K, Long> counts, Option... options) {
        step().addMany(counts, options).call();
    }

    /**
     * Subtracts up to <code>n</code> from the number of <code>key</code>, but does not take it below 0.
     * <code>n</code> must be at least 1. Removes the entry when its number becomes 0. Returns how much it
     * subtracted: 0 if the number was not above 0.
     *
     * @param options <code>n</code> (Long), <code>timeout</code>
     */
    public long discard(K key, Option... options) {
        return step().discard(key, options).call();
    }

    /**
     * Removes the entry and returns its number, or nothing if there was no entry.
     *
     * @param options <code>timeout</code>
     */
    public Optional<Long> remove(K key, Option... options) {
        return step().remove(key, options).call();
    }

    /**
     * Removes all entries whose number is 0 and returns how many. The duration depends only on the number
     * of such entries. Each command removes up to 150 entries of one partition.
     *
     * @param options <code>timeout</code>
     */
    public long removeZeros(Option... options) {
        return step().removeZeros(options).call();
    }

    /**
     * Returns the number of entries. The partitions are counted separately, not atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Returns the sum of all numbers, which may exceed 64 bits. The partitions are counted separately,
     * not atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long total(Option... options) {
        return step().total(options).call();
    }

    /**
     * Removes all entries. The partitions are cleared separately, not atomically.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Iterates over keys and numbers, in no particular order. Each page of up to 1,000 entries of one
     * partition is read atomically. An entry that exists throughout comes exactly once; one that is added
     * or removed meanwhile may be missing.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, Long>> items(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.CounterMapService/Items", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyIntPair(k)));
    }

    /**
     * Iterates over keys and numbers, the highest number first, and ends after <code>limit</code> entries
     * (absent: all). It reads only the entries that it returns, plus one page of each partition.
     *
     * <p>An entry that exists throughout comes exactly once, with the number that it had when the
     * iteration began. Throws CompactedException if the loop is so slow that changes leave the history
     * between two pages.
     *
     * @param options <code>limit</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, Long>> mostCommon(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.CounterMapService/MostCommon", Request.Mode.READ, options)
            .option(2, Codec.INT, "limit")
            .option(3, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyIntPair(k)));
    }

    /**
     * Like <code>mostCommon</code>, with the lowest number first.
     *
     * @param options <code>limit</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, Long>> leastCommon(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.CounterMapService/LeastCommon", Request.Mode.READ, options)
            .option(2, Codec.INT, "limit")
            .option(3, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyIntPair(k)));
    }

    /**
     * Watches the changes from now on.
     *
     * <p>- <code>key</code> or <code>prefix</code> limit the events to a key, or to keys that have the
     * prefix's type and start with the prefix. Events that concern all keys always come.
     *
     * <p>- <code>position</code> continues where another watch stopped, or after what a client has seen.
     *
     * <p>- <code>initial</code> first lists the existing entries as <code>listed</code> events, then
     * continues without gap or repetition. Changes of keys that are already listed may come in between,
     * and the partitions take turns.
     *
     * <p>- <code>previous</code> adds the values that were replaced.
     *
     * <p>- <code>progress</code> adds a <code>progress</code> event after the listing, even if the
     * listing is empty. It also adds one, at most once a second, when <code>position</code> has advanced
     * without an event.
     *
     * <p>A watch does not create the primitive. If the primitive does not exist, the watch waits until it
     * is created, and begins with the first event.
     *
     * @param options <code>key</code> (K), <code>prefix</code> (K), <code>position</code> (String),
     * <code>initial</code> (Boolean), <code>previous</code> (Boolean), <code>progress</code> (Boolean),
     * <code>timeout</code>
     */
    public Watch<CounterMapEvent<K>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.CounterMapService/Watch", Request.Mode.READ, options)
            .option(2, k, "key")
            .option(3, k, "prefix")
            .option(4, Codec.STR, "position")
            .option(5, Codec.BOOL, "initial")
            .option(6, Codec.BOOL, "previous")
            .option(7, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofCounterMapEvent(k)), 2, 4, 4, 5);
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
         * Returns the number of <code>key</code>; 0 if it has no entry.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> get(K key, Option... options) {
            return step().get(key, options).start();
        }

        /**
         * Returns whether <code>key</code> has an entry, whose number may be 0.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Boolean> contains(K key, Option... options) {
            return step().contains(key, options).start();
        }

        /**
         * Returns the numbers of those <code>keys</code> that have entries. A linearizable read shows all
         * keys at one moment, as <code>getMany</code> does.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Map<K, Long>> getMany(Collection<? extends K> keys, Option... options) {
            return step().getMany(keys, options).start();
        }

        /**
         * Sets the number of <code>key</code> and returns the revision of the change.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> set(K key, long n, Option... options) {
            return step().set(key, n, options).start();
        }

        /**
         * Adds <code>n</code>, which may be negative, to the number of <code>key</code> and returns the sum.
         * Throws OverflowRefusedException if it would not fit into 64 bits; the number is then unchanged.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> add(K key, long n, Option... options) {
            return step().add(key, n, options).start();
        }

        /**
         * Adds 1; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> increment(K key, Option... options) {
            return step().increment(key, options).start();
        }

        /**
         * Subtracts 1; see <code>add</code>. The number may become negative, unlike with
         * <code>discard</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> decrement(K key, Option... options) {
            return step().decrement(key, options).start();
        }

        /**
         * Adds <code>n</code> and returns the previous number; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> getAndAdd(K key, long n, Option... options) {
            return step().getAndAdd(key, n, options).start();
        }

        /**
         * Sets the number of <code>key</code> to <code>updated</code> if it is <code>old</code>. Returns
         * whether it did. A missing entry counts as 0.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> compareAndSet(K key, long old, long updated, Option... options) {
            return step().compareAndSet(key, old, updated, options).start();
        }

        /**
         * Adds a number to each key of a mapping, or 1 for each element of another iterable, like
         * <code>collections.Counter.update</code>.
         *
         * <p>The call is split into commands. Each command atomically changes up to 150 keys of one
         * partition. Throws OverflowRefusedException like <code>add</code>. If the call fails, some commands
         * may have taken effect.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> addMany(Map<K, Long> counts, Option... options) {
            return step().addMany(counts, options).start();
        }

        /**
         * Subtracts up to <code>n</code> from the number of <code>key</code>, but does not take it below 0.
         * <code>n</code> must be at least 1. Removes the entry when its number becomes 0. Returns how much it
         * subtracted: 0 if the number was not above 0.
         *
         * @param options <code>n</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Long> discard(K key, Option... options) {
            return step().discard(key, options).start();
        }

        /**
         * Removes the entry and returns its number, or nothing if there was no entry.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<Long>> remove(K key, Option... options) {
            return step().remove(key, options).start();
        }

        /**
         * Removes all entries whose number is 0 and returns how many. The duration depends only on the number
         * of such entries. Each command removes up to 150 entries of one partition.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> removeZeros(Option... options) {
            return step().removeZeros(options).start();
        }

        /**
         * Returns the number of entries. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Returns the sum of all numbers, which may exceed 64 bits. The partitions are counted separately,
         * not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> total(Option... options) {
            return step().total(options).start();
        }

        /**
         * Removes all entries. The partitions are cleared separately, not atomically.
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
         * Returns the number of <code>key</code>; 0 if it has no entry.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> get(K key, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Get", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns whether <code>key</code> has an entry, whose number may be 0.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Boolean> contains(K key, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Contains", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns the numbers of those <code>keys</code> that have entries. A linearizable read shows all
         * keys at one moment, as <code>getMany</code> does.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Map<K, Long>> getMany(Collection<? extends K> keys, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/GetMany", Request.Mode.READ, options)
                .putAll(2, k, keys)
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.dict(1, Wire.ofKeyIntPair(k)));
        }

        /**
         * Sets the number of <code>key</code> and returns the revision of the change.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> set(K key, long n, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Set", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, Codec.INT, n, "n")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds <code>n</code>, which may be negative, to the number of <code>key</code> and returns the sum.
         * Throws OverflowRefusedException if it would not fit into 64 bits; the number is then unchanged.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> add(K key, long n, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Add", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, Codec.INT, n, "n")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds 1; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> increment(K key, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Increment", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Subtracts 1; see <code>add</code>. The number may become negative, unlike with
         * <code>discard</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> decrement(K key, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Decrement", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds <code>n</code> and returns the previous number; see <code>add</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> getAndAdd(K key, long n, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/GetAndAdd", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, Codec.INT, n, "n")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Sets the number of <code>key</code> to <code>updated</code> if it is <code>old</code>. Returns
         * whether it did. A missing entry counts as 0.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> compareAndSet(K key, long old, long updated, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/CompareAndSet", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, Codec.INT, old, "old")
                .put(4, Codec.INT, updated, "updated")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Adds a number to each key of a mapping, or 1 for each element of another iterable, like
         * <code>collections.Counter.update</code>.
         *
         * <p>The call is split into commands. Each command atomically changes up to 150 keys of one
         * partition. Throws OverflowRefusedException like <code>add</code>. If the call fails, some commands
         * may have taken effect.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> addMany(Map<K, Long> counts, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/AddMany", Request.Mode.WRITE, options)
                .split(2, Wire.ofKeyIntPair(k), counts.entrySet())
                .step(in -> null);
        }

        /**
         * Subtracts up to <code>n</code> from the number of <code>key</code>, but does not take it below 0.
         * <code>n</code> must be at least 1. Removes the entry when its number becomes 0. Returns how much it
         * subtracted: 0 if the number was not above 0.
         *
         * @param options <code>n</code> (Long), <code>timeout</code>
         */
        public Step<Long> discard(K key, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Discard", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "n")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes the entry and returns its number, or nothing if there was no entry.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<Long>> remove(K key, Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Remove", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .turn(Order.Turn.WRITE)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.INT)));
        }

        /**
         * Removes all entries whose number is 0 and returns how many. The duration depends only on the number
         * of such entries. Each command removes up to 150 entries of one partition.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> removeZeros(Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/RemoveZeros", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the number of entries. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the sum of all numbers, which may exceed 64 bits. The partitions are counted separately,
         * not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> total(Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Total", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes all entries. The partitions are cleared separately, not atomically.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.CounterMapService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.CounterMapService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
