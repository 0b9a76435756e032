// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A key-value store for programs that know etcd. It offers transactions that compare and then write,
 * reads at earlier revisions, and leases.
 *
 * <p>Keys and values are those of a map, and keys have the order of a sorted map. The whole key space
 * is in one Raft group, so all calls take effect one after the other. Each change has a *revision*, a
 * number that only grows. Revisions are not consecutive. The changes of a transaction have the same
 * revision.
 *
 * <p>Every earlier revision can be read until the history is compacted: with <code>compact</code>, or
 * automatically with <code>keepHistory</code>. Without either, the history grows with every change.
 * Reading a compacted revision fails with <code>CompactedException</code>, which names the oldest
 * readable revision. The same error is raised for a revision from before the key space was created,
 * for example from a deleted key space of the same name.
 *
 * <p>Use a map where no transactions or earlier revisions are needed: it spreads its load over many
 * groups.
 *
 * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
 * the session lives, a write takes effect exactly once, however often the client has to send it.
 * <code>read</code> sets the consistency level of a read; the default is the handle's.
 */
public final class DistributedKv<K, V> {
    private final Codec<K> k;
    private final Codec<V> v;
    final Request.Target target;

    DistributedKv(Request.Target target, Codec<K> k, Codec<V> v) {
        this.k = k;
        this.v = v;
        this.target = target;
    }

    /**
     * A lease of a key space. When it ends, the entries that were put with it are removed. Up to 150
     * entries are removed atomically, and more entries are removed in several steps.
     *
     * <p>A lease without a time to live lasts as long as this client's session, so the entries show that
     * the program is alive.
     *
     * <p>A lease with a time to live ends that long after the last <code>renew</code>, whatever happens
     * to this client. After an outage of the cluster, such as a leader change, the time to live starts
     * again, but for at most five minutes. For such a lease, <code>state</code> and <code>lost</code>
     * only reflect the last call, and <code>remaining</code> is always 0. Use <code>info</code> to get
     * the remaining time.
     *
     * @param options none
     */
    public KvLease<K> lease(long number, Option... options) {
        var opened = new Request(target, "lease", null, options)
            .option(2, Codec.STR, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read")
            .put(6, Codec.INT, number, "number");
        return new KvLease<K>(opened.target(), k);
    }

    /**
     * Returns the value of <code>key</code>, or nothing if there is no entry. With <code>revision</code>,
     * returns the value as it was at that revision. Throws UnreadableException if the stored bytes are
     * not a valid value.
     *
     * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<V> get(K key, Option... options) {
        return step().get(key, options).call();
    }

    /**
     * Returns the entry of <code>key</code> with its revisions and its lease, or nothing. With
     * <code>revision</code>, returns the entry as it was at that revision.
     *
     * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<KvEntry<V>> entry(K key, Option... options) {
        return step().entry(key, options).call();
    }

    /**
     * Returns whether <code>key</code> has an entry, or had one at <code>revision</code>.
     *
     * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public boolean contains(K key, Option... options) {
        return step().contains(key, options).call();
    }

    /**
     * Sets the entry and returns its new revision. With <code>lease</code>, a <code>KvLease</code> or its
     * number, the entry is removed when the lease ends; otherwise it stays. Throws
     * CommandRefusedException if the lease has ended.
     *
     * @param options <code>lease</code> (Long), <code>timeout</code>
     */
    public long put(K key, V value, Option... options) {
        return step().put(key, value, options).call();
    }

    /**
     * Sets the entry if there is none. Returns whether it did.
     *
     * @param options <code>lease</code> (Long), <code>timeout</code>
     */
    public boolean putIfAbsent(K key, V value, Option... options) {
        return step().putIfAbsent(key, value, options).call();
    }

    /**
     * Sets the entry if it still has <code>revision</code>. Returns whether it did.
     *
     * <p>The entry keeps its lease, unless <code>lease</code> names another, or is 0 for none. To keep
     * either, the call first reads the entry.
     *
     * @param options <code>lease</code> (Long), <code>timeout</code>
     */
    public boolean replace(K key, V value, long revision, Option... options) {
        return step().replace(key, value, revision, options).call();
    }

    /**
     * Removes the entry if there is one, and returns whether it did. With <code>revision</code>, it does
     * so only if the entry was last changed at that revision.
     *
     * @param options <code>revision</code> (Long), <code>timeout</code>
     */
    public boolean remove(K key, Option... options) {
        return step().remove(key, options).call();
    }

    /**
     * Atomically runs the steps of <code>then</code> if all <code>checks</code> hold, and the steps of
     * <code>otherwise</code> if they do not. Without checks it runs <code>then</code>.
     *
     * <p>Steps are <code>Put</code>, <code>Remove</code> and <code>Get</code>, and each sees what the
     * earlier ones did. A transaction may have up to 128 checks and steps, 1 MiB of values and 8 ranges.
     * It may read up to 1,000 entries from its ranges. Throws TooLargeException beyond these limits, and
     * CommandRefusedException if a lease has ended. Throws OverloadedException for a short time after
     * thousands of entries of a range were removed. After any of these errors, nothing has changed.
     *
     * @param options <code>timeout</code>
     */
    public TransactionResult<K, V> transact(Collection<? extends Check<K, V>> checks, Collection<? extends KvStep<K, V>> then, Collection<? extends KvStep<K, V>> otherwise, Option... options) {
        return step().transact(checks, then, otherwise, options).call();
    }

    /**
     * Iterates over keys and values from <code>start</code> to before <code>end</code>, in order. A bound
     * of nothing is open. <code>limit</code> is the maximum number of entries to return.
     * <code>reverse</code> begins with the last entry.
     *
     * <p>All entries are shown as they were at one revision: <code>revision</code> if given, and
     * otherwise the revision of the first page. They are read in pages, so CompactedException is raised
     * if that revision is compacted meanwhile.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>revision</code> (Long),
     * <code>limit</code> (Long), <code>reverse</code> (Boolean), <code>read</code> (ReadLevel),
     * <code>timeout</code>
     */
    public Cursor<Map.Entry<K, V>> range(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.KvService/Range", Request.Mode.READ, options)
            .option(2, k, "start")
            .option(3, k, "end")
            .option(4, Codec.INT, "revision")
            .option(5, Codec.INT, "limit")
            .option(6, Codec.BOOL, "reverse")
            .option(7, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyValuePair(k, v)));
    }

    /**
     * Iterates over the entries whose keys begin with <code>prefix</code> and have the same type as
     * <code>prefix</code>, like <code>range</code>.
     *
     * @param options <code>revision</code> (Long), <code>limit</code> (Long), <code>reverse</code>
     * (Boolean), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, V>> prefix(K prefix, Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.KvService/Prefix", Request.Mode.READ, options)
            .put(2, k, prefix, "prefix")
            .option(3, Codec.INT, "revision")
            .option(4, Codec.INT, "limit")
            .option(5, Codec.BOOL, "reverse")
            .option(6, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyValuePair(k, v)));
    }

    /**
     * Iterates over the pages of a range, or of a prefix. Each page has up to 1,000 pairs of key and
     * entry, and up to 256 KiB. All pages show the same revision, <code>page.position.revision(0)</code>.
     * An empty range has one page.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
     * <code>revision</code> (Long), <code>limit</code> (Long), <code>reverse</code> (Boolean),
     * <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<KeyKvEntryPage<K, V>> pages(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.KvService/Pages", Request.Mode.READ, options)
            .option(2, k, "start")
            .option(3, k, "end")
            .option(4, k, "prefix")
            .option(5, Codec.INT, "revision")
            .option(6, Codec.INT, "limit")
            .option(7, Codec.BOOL, "reverse")
            .option(8, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyKvEntryPage(k, v)));
    }

    /**
     * Iterates over all keys and values in order; see <code>range</code>.
     *
     * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, V>> items(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.KvService/Items", Request.Mode.READ, options)
            .option(2, Codec.INT, "revision")
            .option(3, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyValuePair(k, v)));
    }

    /**
     * Iterates over the keys in order; see <code>range</code>.
     *
     * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<K> keys(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.KvService/Keys", Request.Mode.READ, options)
            .option(2, Codec.INT, "revision")
            .option(3, Wire.ofReadLevel(), "read"),
            in -> in.one(1, k));
    }

    /**
     * Counts the entries: all of them, those in a range, or those with a prefix. With
     * <code>revision</code>, counts them as they were at that revision.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
     * <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix,
     * atomically, however many there are. Returns whether there were any. Throws InvalidArgumentException
     * without an argument: see <code>clear</code>.
     *
     * <p>If at most eight entries are removed, watches get one event for each. Otherwise they get a
     * single <code>rangeRemoved</code> event.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
     * <code>timeout</code>
     */
    public boolean removeRange(Option... options) {
        return step().removeRange(options).call();
    }

    /**
     * Removes all entries atomically. Earlier revisions can still be read.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Returns the number of a new lease, for entries that are removed when it ends. Without
     * <code>ttl</code> it lasts as long as the session; otherwise it ends <code>ttl</code> seconds after
     * its last renewal.
     *
     * @param options <code>ttl</code> (Duration), <code>timeout</code>
     */
    public long grant(Option... options) {
        return step().grant(options).call();
    }

    /**
     * Iterates over the numbers of all leases, oldest first.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Long> leases(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.KvService/Leases", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Codec.INT));
    }

    /**
     * Discards the history before <code>revision</code>. Earlier revisions can no longer be read, and no
     * watch can begin there. Does nothing if that history is already discarded. Throws
     * CommandRefusedException if <code>revision</code> is in the future.
     *
     * @param options <code>timeout</code>
     */
    public void compact(long revision, Option... options) {
        step().compact(revision, options).call();
    }

    /**
     * Sets for how many seconds earlier revisions are kept. The key space then compacts older revisions
     * automatically, with a short delay. With nothing, only <code>compact</code> removes revisions.
     *
     * @param seconds <code>Quorate.FOREVER</code>: never.
     *
     * @param options <code>timeout</code>
     */
    public void keepHistory(Duration seconds, Option... options) {
        step().keepHistory(seconds, options).call();
    }

    /**
     * Returns which revisions can be read.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public KvHistory history(Option... options) {
        return step().history(options).call();
    }

    /**
     * Watches the changes from now on.
     *
     * <p>With <code>revision</code>, the watch begins after that revision, for example after the revision
     * of your last read. 0 begins with the first change. Throws CompactedException if the history begins
     * later or the key space no longer exists, and BadPositionException if it was deleted and created
     * again since. The other options are those of a map's <code>watch</code>.
     *
     * <p>Besides a map's events there is <code>rangeRemoved</code>: many entries were removed at once. A
     * watch of a key or a prefix gets this event only if the range overlaps the watched keys.
     *
     * @param options <code>key</code> (K), <code>prefix</code> (K), <code>revision</code> (Long),
     * <code>position</code> (String), <code>initial</code> (Boolean), <code>previous</code> (Boolean),
     * <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<KvEvent<K, V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.KvService/Watch", Request.Mode.READ, options)
            .option(2, k, "key")
            .option(3, k, "prefix")
            .option(4, Codec.INT, "revision")
            .option(5, Codec.STR, "position")
            .option(6, Codec.BOOL, "initial")
            .option(7, Codec.BOOL, "previous")
            .option(8, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofKvEvent(k, v)), 2, 5, 5, 6, 4);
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
         * Returns the value of <code>key</code>, or nothing if there is no entry. With <code>revision</code>,
         * returns the value as it was at that revision. Throws UnreadableException if the stored bytes are
         * not a valid value.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<V>> get(K key, Option... options) {
            return step().get(key, options).start();
        }

        /**
         * Returns the entry of <code>key</code> with its revisions and its lease, or nothing. With
         * <code>revision</code>, returns the entry as it was at that revision.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<KvEntry<V>>> entry(K key, Option... options) {
            return step().entry(key, options).start();
        }

        /**
         * Returns whether <code>key</code> has an entry, or had one at <code>revision</code>.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Boolean> contains(K key, Option... options) {
            return step().contains(key, options).start();
        }

        /**
         * Sets the entry and returns its new revision. With <code>lease</code>, a <code>KvLease</code> or its
         * number, the entry is removed when the lease ends; otherwise it stays. Throws
         * CommandRefusedException if the lease has ended.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Long> put(K key, V value, Option... options) {
            return step().put(key, value, options).start();
        }

        /**
         * Sets the entry if there is none. Returns whether it did.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Boolean> putIfAbsent(K key, V value, Option... options) {
            return step().putIfAbsent(key, value, options).start();
        }

        /**
         * Sets the entry if it still has <code>revision</code>. Returns whether it did.
         *
         * <p>The entry keeps its lease, unless <code>lease</code> names another, or is 0 for none. To keep
         * either, the call first reads the entry.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Boolean> replace(K key, V value, long revision, Option... options) {
            return step().replace(key, value, revision, options).start();
        }

        /**
         * Removes the entry if there is one, and returns whether it did. With <code>revision</code>, it does
         * so only if the entry was last changed at that revision.
         *
         * @param options <code>revision</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Boolean> remove(K key, Option... options) {
            return step().remove(key, options).start();
        }

        /**
         * Atomically runs the steps of <code>then</code> if all <code>checks</code> hold, and the steps of
         * <code>otherwise</code> if they do not. Without checks it runs <code>then</code>.
         *
         * <p>Steps are <code>Put</code>, <code>Remove</code> and <code>Get</code>, and each sees what the
         * earlier ones did. A transaction may have up to 128 checks and steps, 1 MiB of values and 8 ranges.
         * It may read up to 1,000 entries from its ranges. Throws TooLargeException beyond these limits, and
         * CommandRefusedException if a lease has ended. Throws OverloadedException for a short time after
         * thousands of entries of a range were removed. After any of these errors, nothing has changed.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<TransactionResult<K, V>> transact(Collection<? extends Check<K, V>> checks, Collection<? extends KvStep<K, V>> then, Collection<? extends KvStep<K, V>> otherwise, Option... options) {
            return step().transact(checks, then, otherwise, options).start();
        }

        /**
         * Counts the entries: all of them, those in a range, or those with a prefix. With
         * <code>revision</code>, counts them as they were at that revision.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix,
         * atomically, however many there are. Returns whether there were any. Throws InvalidArgumentException
         * without an argument: see <code>clear</code>.
         *
         * <p>If at most eight entries are removed, watches get one event for each. Otherwise they get a
         * single <code>rangeRemoved</code> event.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>timeout</code>
         */
        public CompletableFuture<Boolean> removeRange(Option... options) {
            return step().removeRange(options).start();
        }

        /**
         * Removes all entries atomically. Earlier revisions can still be read.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> clear(Option... options) {
            return step().clear(options).start();
        }

        /**
         * Returns the number of a new lease, for entries that are removed when it ends. Without
         * <code>ttl</code> it lasts as long as the session; otherwise it ends <code>ttl</code> seconds after
         * its last renewal.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Long> grant(Option... options) {
            return step().grant(options).start();
        }

        /**
         * Discards the history before <code>revision</code>. Earlier revisions can no longer be read, and no
         * watch can begin there. Does nothing if that history is already discarded. Throws
         * CommandRefusedException if <code>revision</code> is in the future.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> compact(long revision, Option... options) {
            return step().compact(revision, options).start();
        }

        /**
         * Sets for how many seconds earlier revisions are kept. The key space then compacts older revisions
         * automatically, with a short delay. With nothing, only <code>compact</code> removes revisions.
         *
         * @param seconds <code>Quorate.FOREVER</code>: never.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> keepHistory(Duration seconds, Option... options) {
            return step().keepHistory(seconds, options).start();
        }

        /**
         * Returns which revisions can be read.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<KvHistory> history(Option... options) {
            return step().history(options).start();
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
         * Returns the value of <code>key</code>, or nothing if there is no entry. With <code>revision</code>,
         * returns the value as it was at that revision. Throws UnreadableException if the stored bytes are
         * not a valid value.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<V>> get(K key, Option... options) {
            return new Request(target, "/quorate.v1.KvService/Get", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "revision")
                .option(4, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, v)));
        }

        /**
         * Returns the entry of <code>key</code> with its revisions and its lease, or nothing. With
         * <code>revision</code>, returns the entry as it was at that revision.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<KvEntry<V>>> entry(K key, Option... options) {
            return new Request(target, "/quorate.v1.KvService/Entry", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "revision")
                .option(4, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKvEntry(v))));
        }

        /**
         * Returns whether <code>key</code> has an entry, or had one at <code>revision</code>.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Boolean> contains(K key, Option... options) {
            return new Request(target, "/quorate.v1.KvService/Contains", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "revision")
                .option(4, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the entry and returns its new revision. With <code>lease</code>, a <code>KvLease</code> or its
         * number, the entry is removed when the lease ends; otherwise it stays. Throws
         * CommandRefusedException if the lease has ended.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public Step<Long> put(K key, V value, Option... options) {
            return new Request(target, "/quorate.v1.KvService/Put", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .option(4, Codec.INT, "lease")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Sets the entry if there is none. Returns whether it did.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public Step<Boolean> putIfAbsent(K key, V value, Option... options) {
            return new Request(target, "/quorate.v1.KvService/PutIfAbsent", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .option(4, Codec.INT, "lease")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the entry if it still has <code>revision</code>. Returns whether it did.
         *
         * <p>The entry keeps its lease, unless <code>lease</code> names another, or is 0 for none. To keep
         * either, the call first reads the entry.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public Step<Boolean> replace(K key, V value, long revision, Option... options) {
            return new Request(target, "/quorate.v1.KvService/Replace", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .put(4, Codec.INT, revision, "revision")
                .option(5, Codec.INT, "lease")
                .compares(v, 0, 2, 3, 0, 4,
                    new Comparison.Reader("/quorate.v1.KvService/Entry", 4, false))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes the entry if there is one, and returns whether it did. With <code>revision</code>, it does
         * so only if the entry was last changed at that revision.
         *
         * @param options <code>revision</code> (Long), <code>timeout</code>
         */
        public Step<Boolean> remove(K key, Option... options) {
            return new Request(target, "/quorate.v1.KvService/Remove", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "revision")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Atomically runs the steps of <code>then</code> if all <code>checks</code> hold, and the steps of
         * <code>otherwise</code> if they do not. Without checks it runs <code>then</code>.
         *
         * <p>Steps are <code>Put</code>, <code>Remove</code> and <code>Get</code>, and each sees what the
         * earlier ones did. A transaction may have up to 128 checks and steps, 1 MiB of values and 8 ranges.
         * It may read up to 1,000 entries from its ranges. Throws TooLargeException beyond these limits, and
         * CommandRefusedException if a lease has ended. Throws OverloadedException for a short time after
         * thousands of entries of a range were removed. After any of these errors, nothing has changed.
         *
         * @param options <code>timeout</code>
         */
        public Step<TransactionResult<K, V>> transact(Collection<? extends Check<K, V>> checks, Collection<? extends KvStep<K, V>> then, Collection<? extends KvStep<K, V>> otherwise, Option... options) {
            return new Request(target, "/quorate.v1.KvService/Transact", Request.Mode.WRITE, options)
                .putAll(2, Wire.ofCheck(k, v), checks)
                .putAll(3, Wire.ofKvStep(k, v), then)
                .putAll(4, Wire.ofKvStep(k, v), otherwise)
                .compares(v, 2, 1, 3, 0, 0,
                    new Comparison.Reader("/quorate.v1.KvService/Get", 4, false))
                .step(in -> in.one(1, Wire.ofTransactionResult(k, v)));
        }

        /**
         * Counts the entries: all of them, those in a range, or those with a prefix. With
         * <code>revision</code>, counts them as they were at that revision.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.KvService/Size", Request.Mode.READ, options)
                .option(2, k, "start")
                .option(3, k, "end")
                .option(4, k, "prefix")
                .option(5, Codec.INT, "revision")
                .option(6, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix,
         * atomically, however many there are. Returns whether there were any. Throws InvalidArgumentException
         * without an argument: see <code>clear</code>.
         *
         * <p>If at most eight entries are removed, watches get one event for each. Otherwise they get a
         * single <code>rangeRemoved</code> event.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>timeout</code>
         */
        public Step<Boolean> removeRange(Option... options) {
            return new Request(target, "/quorate.v1.KvService/RemoveRange", Request.Mode.WRITE, options)
                .option(2, k, "start")
                .option(3, k, "end")
                .option(4, k, "prefix")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes all entries atomically. Earlier revisions can still be read.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.KvService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns the number of a new lease, for entries that are removed when it ends. Without
         * <code>ttl</code> it lasts as long as the session; otherwise it ends <code>ttl</code> seconds after
         * its last renewal.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<Long> grant(Option... options) {
            return new Request(target, "/quorate.v1.KvService/Grant", Request.Mode.TAKE, options)
                .option(2, Codec.SECONDS, "ttl")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Discards the history before <code>revision</code>. Earlier revisions can no longer be read, and no
         * watch can begin there. Does nothing if that history is already discarded. Throws
         * CommandRefusedException if <code>revision</code> is in the future.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> compact(long revision, Option... options) {
            return new Request(target, "/quorate.v1.KvService/Compact", Request.Mode.WRITE, options)
                .put(2, Codec.INT, revision, "revision")
                .step(in -> null);
        }

        /**
         * Sets for how many seconds earlier revisions are kept. The key space then compacts older revisions
         * automatically, with a short delay. With nothing, only <code>compact</code> removes revisions.
         *
         * @param seconds <code>Quorate.FOREVER</code>: never.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> keepHistory(Duration seconds, Option... options) {
            return new Request(target, "/quorate.v1.KvService/KeepHistory", Request.Mode.WRITE, options)
                .put(2, Codec.SECONDS, seconds, "seconds")
                .step(in -> null);
        }

        /**
         * Returns which revisions can be read.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<KvHistory> history(Option... options) {
            return new Request(target, "/quorate.v1.KvService/History", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Wire.ofKvHistory()));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.KvService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.KvService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.KvService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
