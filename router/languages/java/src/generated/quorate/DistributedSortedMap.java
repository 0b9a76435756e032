// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.UnaryOperator;

/**
 * A map whose entries are sorted by key. Int keys come first, then bytes, then strs. Strs are sorted
 * by code point. A sorted map has all methods of <code>DistributedMap</code>. It can also find a
 * key's neighbours, a range of keys, and the first and last entries.
 *
 * <p>A sorted map has one partition by default, so that each call sees and changes one consistent
 * state: <code>first</code>, <code>popFirst</code> and <code>append</code> are atomic, and cost the
 * same for ten entries and for a million. In return, one Raft group carries the whole load. With
 * <code>partitions</code> (1 to 1,024), given when the map is created, keys are spread over many
 * groups by their hash. Calls about one key then scale as in a map, but a call that depends on the
 * order of keys asks each partition separately, and is not atomic.
 */
public final class DistributedSortedMap<K, V> {
    private final Codec<K> k;
    private final Codec<V> v;
    final Request.Target target;

    DistributedSortedMap(Request.Target target, Codec<K> k, Codec<V> v) {
        this.k = k;
        this.v = v;
        this.target = target;
    }

    /**
     * The lock of one key of a map.
     *
     * @param options none
     */
    public SortedMapKeyLock lock(K key, Option... options) {
        var opened = new Request(target, "lock", null, options)
            .option(2, Codec.STR, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read")
            .put(8, k, key, "key");
        return new SortedMapKeyLock(opened.target());
    }

    /**
     * Returns the first key and its value, or nothing if the map is empty.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Map.Entry<K, V>> first(Option... options) {
        return step().first(options).call();
    }

    /**
     * Returns the last key and its value, or nothing if the map is empty.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Map.Entry<K, V>> last(Option... options) {
        return step().last(options).call();
    }

    /**
     * Returns the entry with the greatest key that is at most <code>key</code>, or nothing if there is
     * none.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Map.Entry<K, V>> floor(K key, Option... options) {
        return step().floor(key, options).call();
    }

    /**
     * Returns the entry with the smallest key that is at least <code>key</code>, or nothing if there is
     * none.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Map.Entry<K, V>> ceiling(K key, Option... options) {
        return step().ceiling(key, options).call();
    }

    /**
     * Returns the last entry before <code>key</code>, or nothing.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Map.Entry<K, V>> lower(K key, Option... options) {
        return step().lower(key, options).call();
    }

    /**
     * Returns the first entry after <code>key</code>, or nothing.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Map.Entry<K, V>> higher(K key, Option... options) {
        return step().higher(key, options).call();
    }

    /**
     * Removes the first entry and returns its key and value, or nothing if the map is empty. A call that
     * is cancelled, or fails without an outcome, may have removed the entry. With several partitions, the
     * call is not atomic: another client may add a smaller key while it runs.
     *
     * @param options <code>timeout</code>
     */
    public Optional<Map.Entry<K, V>> popFirst(Option... options) {
        return step().popFirst(options).call();
    }

    /**
     * Removes the last entry and returns it; see <code>popFirst</code>.
     *
     * @param options <code>timeout</code>
     */
    public Optional<Map.Entry<K, V>> popLast(Option... options) {
        return step().popLast(options).call();
    }

    /**
     * Adds an entry with a new key, and returns the key. The key is <code>prefix</code> followed by a
     * 16-digit number, as in <code>job-0000000000000042</code>. Numbers only grow and are never reused,
     * so the entries with one prefix are sorted in the order in which they were appended. Some numbers
     * may be skipped.
     *
     * <p><code>ttl</code> and <code>session</code> are as in <code>put</code>. If the call is cancelled,
     * an entry that it created with <code>session</code> is removed again. With several partitions, the
     * entries of concurrent calls may become visible in a different order than their numbers.
     *
     * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean), <code>timeout</code>
     */
    public K append(K prefix, V value, Option... options) {
        return step().append(prefix, value, options).call();
    }

    /**
     * Iterates over keys and values from <code>start</code> to before <code>end</code>, in order. A bound
     * of nothing leaves that side open. <code>limit</code> is the maximum number of entries to return.
     * <code>reverse</code> iterates from the last entry backwards.
     *
     * <p>Entries are read in pages of up to 1,000 entries and 256 KiB, and each page is read atomically.
     * <code>pages</code> yields the pages with their positions. An entry that exists during the whole
     * iteration is yielded exactly once. Throws DeletedException if the map is deleted meanwhile.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>limit</code> (Long),
     * <code>reverse</code> (Boolean), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, V>> range(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedMapService/Range", Request.Mode.READ, options)
            .option(2, k, "start")
            .option(3, k, "end")
            .option(4, Codec.INT, "limit")
            .option(5, Codec.BOOL, "reverse")
            .option(6, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyValuePair(k, v)));
    }

    /**
     * Iterates like <code>range</code> over the entries whose keys begin with <code>prefix</code>. Only
     * keys of the same type as <code>prefix</code>, str or bytes, match.
     *
     * @param options <code>limit</code> (Long), <code>reverse</code> (Boolean), <code>read</code>
     * (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, V>> prefix(K prefix, Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedMapService/Prefix", Request.Mode.READ, options)
            .put(2, k, prefix, "prefix")
            .option(3, Codec.INT, "limit")
            .option(4, Codec.BOOL, "reverse")
            .option(5, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyValuePair(k, v)));
    }

    /**
     * Iterates over the pages of a range, or of a prefix. Each page has <code>items</code> and a
     * <code>position</code>. The page reflects all changes of every partition up to that position, and no
     * later change. An empty range has one page.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
     * <code>limit</code> (Long), <code>reverse</code> (Boolean), <code>read</code> (ReadLevel),
     * <code>timeout</code>
     */
    public Cursor<KeyValuePage<K, V>> pages(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedMapService/Pages", Request.Mode.READ, options)
            .option(2, k, "start")
            .option(3, k, "end")
            .option(4, k, "prefix")
            .option(5, Codec.INT, "limit")
            .option(6, Codec.BOOL, "reverse")
            .option(7, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyValuePage(k, v)));
    }

    /**
     * Iterates over all keys and values in order; see <code>range</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<K, V>> items(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedMapService/Items", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyValuePair(k, v)));
    }

    /**
     * Iterates over the keys in order; see <code>range</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<K> keys(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedMapService/Keys", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, k));
    }

    /**
     * Iterates over the values in the order of their keys; see <code>range</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<V> values(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedMapService/Values", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, v));
    }

    /**
     * Returns the number of entries in a range, or with a prefix. The call reads all their keys, in pages
     * as <code>range</code> does. To count all entries without reading them, use <code>size</code>.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
     * <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long count(Option... options) {
        return step().count(options).call();
    }

    /**
     * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix.
     * Returns how many it removed. Throws InvalidArgumentException if no argument is given; use
     * <code>clear</code> to remove everything.
     *
     * <p>The entries are removed one by one, so other clients may see the range partly removed. An entry
     * that is added meanwhile may stay. If the call fails or is cancelled, some entries may have been
     * removed. The key space, <code>client.kv</code>, removes a range atomically.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
     * <code>timeout</code>
     */
    public long removeRange(Option... options) {
        return step().removeRange(options).call();
    }

    /**
     * Returns the value of <code>key</code>, or nothing if there is no entry. Throws UnreadableException
     * if the stored bytes are not a valid value.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<V> get(K key, Option... options) {
        return step().get(key, options).call();
    }

    /**
     * Returns the entry of <code>key</code> with its revisions and expiry, or nothing.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Entry<V>> entry(K key, Option... options) {
        return step().entry(key, options).call();
    }

    /**
     * Returns whether <code>key</code> has an entry.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public boolean contains(K key, Option... options) {
        return step().contains(key, options).call();
    }

    /**
     * Returns whether the entry's value has <code>revision</code>, where 0 means that there is no entry.
     *
     * <p>As a step of a transaction, it fails the transaction if the revision differs. So the other steps
     * can depend on an entry that the transaction does not write. The check changes nothing, causes no
     * event, and needs only the right to read.
     *
     * @param options <code>timeout</code>
     */
    public boolean check(K key, long revision, Option... options) {
        return step().check(key, revision, options).call();
    }

    /**
     * Sets the entry and returns its new revision. With <code>session</code>, the entry lives as long as
     * this client's session; see <code>DistributedMap</code>.
     *
     * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
     * <code>keepLifetime</code> (Boolean), <code>timeout</code>
     */
    public long put(K key, V value, Option... options) {
        return step().put(key, value, options).call();
    }

    /**
     * Sets the entry and returns the one it replaced, or nothing.
     *
     * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
     * <code>keepLifetime</code> (Boolean), <code>timeout</code>
     */
    public Optional<Entry<V>> getAndPut(K key, V value, Option... options) {
        return step().getAndPut(key, value, options).call();
    }

    /**
     * Sets the entry if the key has no entry yet. Returns whether it did. <code>keepLifetime</code> has
     * no effect here.
     *
     * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
     * <code>keepLifetime</code> (Boolean), <code>timeout</code>
     */
    public boolean putIfAbsent(K key, V value, Option... options) {
        return step().putIfAbsent(key, value, options).call();
    }

    /**
     * Sets the entry if its value still has <code>revision</code>. Returns whether it did. The entry
     * keeps its lifetime, unless the call names another.
     *
     * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
     * <code>keepLifetime</code> (Boolean), <code>timeout</code>
     */
    public boolean replace(K key, V value, long revision, Option... options) {
        return step().replace(key, value, revision, options).call();
    }

    /**
     * Sets the entry to <code>updated</code> if it exists and its value is <code>old</code>. Returns
     * whether it did. The entry keeps its lifetime, unless the call names another. The two encoded values
     * together may have at most 1 MiB.
     *
     * <p>An equal value matches even if it is stored in another form, such as a dict with its keys in
     * another order. If the stored bytes differ from the encoding of <code>old</code>, the call can take
     * two more round trips.
     *
     * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
     * <code>keepLifetime</code> (Boolean), <code>timeout</code>
     */
    public boolean compareAndSet(K key, V old, V updated, Option... options) {
        return step().compareAndSet(key, old, updated, options).call();
    }

    /**
     * Removes the entry, and returns whether it did. If <code>value</code> or <code>revision</code> is
     * given, the entry is removed only if it has that value or revision. Values are compared as by
     * <code>compareAndSet</code>.
     *
     * @param options <code>revision</code> (Long), <code>value</code> (V), <code>timeout</code>
     */
    public boolean remove(K key, Option... options) {
        return step().remove(key, options).call();
    }

    /**
     * Removes the entry and returns its value, or nothing if there is none. It is atomic: of several
     * callers, one gets the value. If the stored bytes are not a valid value, the entry is still removed,
     * and UnreadableException is raised. A call that is cancelled, or fails without an outcome, may have
     * removed the entry.
     *
     * @param options <code>timeout</code>
     */
    public Optional<V> pop(K key, Option... options) {
        return step().pop(key, options).call();
    }

    /**
     * Returns the seconds until the entry expires. Returns <code>Quorate.FOREVER</code> if it is
     * permanent or ends with a session, and nothing if there is no entry.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Duration> ttl(K key, Option... options) {
        return step().ttl(key, options).call();
    }

    /**
     * Lets the entry expire <code>ttl</code> seconds from now, or never with
     * <code>Quorate.FOREVER</code>, and keeps its value. Returns false if there is no entry.
     *
     * <p>The entry gets a new revision, watches report a <code>put</code>, and an entry that was bound to
     * a session becomes independent of that session.
     *
     * @param ttl <code>Quorate.FOREVER</code>: never.
     *
     * @param options <code>timeout</code>
     */
    public boolean setTtl(K key, Duration ttl, Option... options) {
        return step().setTtl(key, ttl, options).call();
    }

    /**
     * Adds <code>n</code>, which may be negative, to the entry's int and returns the sum. A missing entry
     * counts as 0. If <code>create</code> is false, a missing entry fails with NotFoundException instead.
     * Throws InvalidArgumentException if the value is not an int, and OverflowRefusedException if the sum
     * is beyond 64 bits; then nothing changes.
     *
     * <p>Without <code>ttl</code> or <code>session</code>, the entry keeps its expiry or session. Each
     * call with <code>ttl</code> restarts the time to live. With <code>keepLifetime</code>, only the call
     * that creates the entry sets it.
     *
     * @param options <code>n</code> (Long), <code>create</code> (Boolean), <code>ttl</code> (Duration),
     * <code>session</code> (Boolean), <code>keepLifetime</code> (Boolean), <code>timeout</code>
     */
    public long increment(K key, Option... options) {
        return step().increment(key, options).call();
    }

    /**
     * Adds 1 to the entry's int, unless the entry has counted <code>member</code> before. For example, it
     * can count the finished parts of a job correctly even if a part reports twice. A member is a str,
     * bytes or int, like a key.
     *
     * <p>A missing entry counts as 0. A new member sets the entry's lifetime as <code>increment</code>
     * does. The entry forgets its members when it is removed, expires or is put again. Throws
     * InvalidArgumentException if the value is not an int.
     *
     * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
     * <code>keepLifetime</code> (Boolean), <code>timeout</code>
     */
    public Added addOnce(K key, K member, Option... options) {
        return step().addOnce(key, member, options).call();
    }

    /**
     * Waits until each of these keys has had an entry, and returns the values that it found.
     *
     * <p>It watches only these keys, and does not poll. For more than 256 keys it watches every key that
     * shares their common prefix. It also finds an entry that is removed again at once.
     *
     * @param options <code>timeout</code>
     */
    public Map<K, V> waitFor(Collection<? extends K> keys, Option... options) {
        return step().waitFor(keys, options).call();
    }

    /**
     * Waits until at least one key's revision differs from the revision given in <code>revisions</code>.
     * Revision 0 means that the key has no entry. Returns each changed key with its entry, or with
     * nothing if the entry is gone.
     *
     * <p>It returns at once if a key has changed already, so no change between two calls is missed. It
     * watches keys as <code>waitFor</code> does.
     *
     * @param options <code>timeout</code>
     */
    public Map<K, Entry<V>> waitForChange(Map<K, Long> revisions, Option... options) {
        return step().waitForChange(revisions, options).call();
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
     * Removes all entries. The partitions are cleared separately, not atomically.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Returns the values of the <code>keys</code> that have entries.
     *
     * <p>A linearizable read shows all keys at one moment. Keys in several partitions take a second round
     * trip, to check that none has changed. If they keep changing, the call reads them in a transaction,
     * for which their writers wait. It fails with TooLargeException if they fit no transaction, as in
     * over 256 partitions.
     *
     * <p>At a weaker consistency level, only each page is atomic. A page holds up to 1,000 keys and 256
     * KiB from one partition.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Map<K, V> getMany(Collection<? extends K> keys, Option... options) {
        return step().getMany(keys, options).call();
    }

    /**
     * Sets all these entries, in batches. Each batch is one atomic command, and holds up to 160 entries
     * and 1 MiB for one partition. With <code>session</code> or <code>keepLifetime</code>, a batch holds
     * up to 80 entries. If the call fails, some batches may have taken effect.
     *
     * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
     * <code>keepLifetime</code> (Boolean), <code>timeout</code>
     */
    public void putMany(Map<K, V> items, Option... options) {
        step().putMany(items, options).call();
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
    public Watch<SortedMapEvent<K, V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.SortedMapService/Watch", Request.Mode.READ, options)
            .option(2, k, "key")
            .option(3, k, "prefix")
            .option(4, Codec.STR, "position")
            .option(5, Codec.BOOL, "initial")
            .option(6, Codec.BOOL, "previous")
            .option(7, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofSortedMapEvent(k, v)), 2, 4, 4, 5);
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
    public V compute(K key, UnaryOperator<V> function, Option... options) {
        long deadline = Clock.deadline(new Options("compute", options).take("timeout", Codec.SECONDS));
        var raw = new DistributedSortedMap<>(target, k, Codec.BYTES);
        while (true) {
            var old = raw.entry(key, Options.until(deadline, Option.read(ReadLevel.LINEARIZABLE))).orElse(null);
            V value = function.apply(old == null ? null : v.decode(old.value()));
            byte[] data = (byte[]) v.write().apply(value);
            if (old != null) data = UnknownFields.keep(v, old.value(), data);
            var rest = Options.until(deadline, options);
            if (old == null ? raw.putIfAbsent(key, data, rest) : raw.replace(key, data, old.revision(), rest)) {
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
         * Returns the first key and its value, or nothing if the map is empty.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Map.Entry<K, V>>> first(Option... options) {
            return step().first(options).start();
        }

        /**
         * Returns the last key and its value, or nothing if the map is empty.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Map.Entry<K, V>>> last(Option... options) {
            return step().last(options).start();
        }

        /**
         * Returns the entry with the greatest key that is at most <code>key</code>, or nothing if there is
         * none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Map.Entry<K, V>>> floor(K key, Option... options) {
            return step().floor(key, options).start();
        }

        /**
         * Returns the entry with the smallest key that is at least <code>key</code>, or nothing if there is
         * none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Map.Entry<K, V>>> ceiling(K key, Option... options) {
            return step().ceiling(key, options).start();
        }

        /**
         * Returns the last entry before <code>key</code>, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Map.Entry<K, V>>> lower(K key, Option... options) {
            return step().lower(key, options).start();
        }

        /**
         * Returns the first entry after <code>key</code>, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Map.Entry<K, V>>> higher(K key, Option... options) {
            return step().higher(key, options).start();
        }

        /**
         * Removes the first entry and returns its key and value, or nothing if the map is empty. A call that
         * is cancelled, or fails without an outcome, may have removed the entry. With several partitions, the
         * call is not atomic: another client may add a smaller key while it runs.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<Map.Entry<K, V>>> popFirst(Option... options) {
            return step().popFirst(options).start();
        }

        /**
         * Removes the last entry and returns it; see <code>popFirst</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<Map.Entry<K, V>>> popLast(Option... options) {
            return step().popLast(options).start();
        }

        /**
         * Adds an entry with a new key, and returns the key. The key is <code>prefix</code> followed by a
         * 16-digit number, as in <code>job-0000000000000042</code>. Numbers only grow and are never reused,
         * so the entries with one prefix are sorted in the order in which they were appended. Some numbers
         * may be skipped.
         *
         * <p><code>ttl</code> and <code>session</code> are as in <code>put</code>. If the call is cancelled,
         * an entry that it created with <code>session</code> is removed again. With several partitions, the
         * entries of concurrent calls may become visible in a different order than their numbers.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<K> append(K prefix, V value, Option... options) {
            return step().append(prefix, value, options).start();
        }

        /**
         * Returns the number of entries in a range, or with a prefix. The call reads all their keys, in pages
         * as <code>range</code> does. To count all entries without reading them, use <code>size</code>.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> count(Option... options) {
            return step().count(options).start();
        }

        /**
         * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix.
         * Returns how many it removed. Throws InvalidArgumentException if no argument is given; use
         * <code>clear</code> to remove everything.
         *
         * <p>The entries are removed one by one, so other clients may see the range partly removed. An entry
         * that is added meanwhile may stay. If the call fails or is cancelled, some entries may have been
         * removed. The key space, <code>client.kv</code>, removes a range atomically.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>timeout</code>
         */
        public CompletableFuture<Long> removeRange(Option... options) {
            return step().removeRange(options).start();
        }

        /**
         * Returns the value of <code>key</code>, or nothing if there is no entry. Throws UnreadableException
         * if the stored bytes are not a valid value.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<V>> get(K key, Option... options) {
            return step().get(key, options).start();
        }

        /**
         * Returns the entry of <code>key</code> with its revisions and expiry, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Entry<V>>> entry(K key, Option... options) {
            return step().entry(key, options).start();
        }

        /**
         * Returns whether <code>key</code> has an entry.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Boolean> contains(K key, Option... options) {
            return step().contains(key, options).start();
        }

        /**
         * Returns whether the entry's value has <code>revision</code>, where 0 means that there is no entry.
         *
         * <p>As a step of a transaction, it fails the transaction if the revision differs. So the other steps
         * can depend on an entry that the transaction does not write. The check changes nothing, causes no
         * event, and needs only the right to read.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> check(K key, long revision, Option... options) {
            return step().check(key, revision, options).start();
        }

        /**
         * Sets the entry and returns its new revision. With <code>session</code>, the entry lives as long as
         * this client's session; see <code>DistributedMap</code>.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Long> put(K key, V value, Option... options) {
            return step().put(key, value, options).start();
        }

        /**
         * Sets the entry and returns the one it replaced, or nothing.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Optional<Entry<V>>> getAndPut(K key, V value, Option... options) {
            return step().getAndPut(key, value, options).start();
        }

        /**
         * Sets the entry if the key has no entry yet. Returns whether it did. <code>keepLifetime</code> has
         * no effect here.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Boolean> putIfAbsent(K key, V value, Option... options) {
            return step().putIfAbsent(key, value, options).start();
        }

        /**
         * Sets the entry if its value still has <code>revision</code>. Returns whether it did. The entry
         * keeps its lifetime, unless the call names another.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Boolean> replace(K key, V value, long revision, Option... options) {
            return step().replace(key, value, revision, options).start();
        }

        /**
         * Sets the entry to <code>updated</code> if it exists and its value is <code>old</code>. Returns
         * whether it did. The entry keeps its lifetime, unless the call names another. The two encoded values
         * together may have at most 1 MiB.
         *
         * <p>An equal value matches even if it is stored in another form, such as a dict with its keys in
         * another order. If the stored bytes differ from the encoding of <code>old</code>, the call can take
         * two more round trips.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Boolean> compareAndSet(K key, V old, V updated, Option... options) {
            return step().compareAndSet(key, old, updated, options).start();
        }

        /**
         * Removes the entry, and returns whether it did. If <code>value</code> or <code>revision</code> is
         * given, the entry is removed only if it has that value or revision. Values are compared as by
         * <code>compareAndSet</code>.
         *
         * @param options <code>revision</code> (Long), <code>value</code> (V), <code>timeout</code>
         */
        public CompletableFuture<Boolean> remove(K key, Option... options) {
            return step().remove(key, options).start();
        }

        /**
         * Removes the entry and returns its value, or nothing if there is none. It is atomic: of several
         * callers, one gets the value. If the stored bytes are not a valid value, the entry is still removed,
         * and UnreadableException is raised. A call that is cancelled, or fails without an outcome, may have
         * removed the entry.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<V>> pop(K key, Option... options) {
            return step().pop(key, options).start();
        }

        /**
         * Returns the seconds until the entry expires. Returns <code>Quorate.FOREVER</code> if it is
         * permanent or ends with a session, and nothing if there is no entry.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Duration>> ttl(K key, Option... options) {
            return step().ttl(key, options).start();
        }

        /**
         * Lets the entry expire <code>ttl</code> seconds from now, or never with
         * <code>Quorate.FOREVER</code>, and keeps its value. Returns false if there is no entry.
         *
         * <p>The entry gets a new revision, watches report a <code>put</code>, and an entry that was bound to
         * a session becomes independent of that session.
         *
         * @param ttl <code>Quorate.FOREVER</code>: never.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> setTtl(K key, Duration ttl, Option... options) {
            return step().setTtl(key, ttl, options).start();
        }

        /**
         * Adds <code>n</code>, which may be negative, to the entry's int and returns the sum. A missing entry
         * counts as 0. If <code>create</code> is false, a missing entry fails with NotFoundException instead.
         * Throws InvalidArgumentException if the value is not an int, and OverflowRefusedException if the sum
         * is beyond 64 bits; then nothing changes.
         *
         * <p>Without <code>ttl</code> or <code>session</code>, the entry keeps its expiry or session. Each
         * call with <code>ttl</code> restarts the time to live. With <code>keepLifetime</code>, only the call
         * that creates the entry sets it.
         *
         * @param options <code>n</code> (Long), <code>create</code> (Boolean), <code>ttl</code> (Duration),
         * <code>session</code> (Boolean), <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Long> increment(K key, Option... options) {
            return step().increment(key, options).start();
        }

        /**
         * Adds 1 to the entry's int, unless the entry has counted <code>member</code> before. For example, it
         * can count the finished parts of a job correctly even if a part reports twice. A member is a str,
         * bytes or int, like a key.
         *
         * <p>A missing entry counts as 0. A new member sets the entry's lifetime as <code>increment</code>
         * does. The entry forgets its members when it is removed, expires or is put again. Throws
         * InvalidArgumentException if the value is not an int.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Added> addOnce(K key, K member, Option... options) {
            return step().addOnce(key, member, options).start();
        }

        /**
         * Waits until each of these keys has had an entry, and returns the values that it found.
         *
         * <p>It watches only these keys, and does not poll. For more than 256 keys it watches every key that
         * shares their common prefix. It also finds an entry that is removed again at once.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Map<K, V>> waitFor(Collection<? extends K> keys, Option... options) {
            return step().waitFor(keys, options).start();
        }

        /**
         * Waits until at least one key's revision differs from the revision given in <code>revisions</code>.
         * Revision 0 means that the key has no entry. Returns each changed key with its entry, or with
         * nothing if the entry is gone.
         *
         * <p>It returns at once if a key has changed already, so no change between two calls is missed. It
         * watches keys as <code>waitFor</code> does.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Map<K, Entry<V>>> waitForChange(Map<K, Long> revisions, Option... options) {
            return step().waitForChange(revisions, options).start();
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
         * Removes all entries. The partitions are cleared separately, not atomically.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> clear(Option... options) {
            return step().clear(options).start();
        }

        /**
         * Returns the values of the <code>keys</code> that have entries.
         *
         * <p>A linearizable read shows all keys at one moment. Keys in several partitions take a second round
         * trip, to check that none has changed. If they keep changing, the call reads them in a transaction,
         * for which their writers wait. It fails with TooLargeException if they fit no transaction, as in
         * over 256 partitions.
         *
         * <p>At a weaker consistency level, only each page is atomic. A page holds up to 1,000 keys and 256
         * KiB from one partition.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Map<K, V>> getMany(Collection<? extends K> keys, Option... options) {
            return step().getMany(keys, options).start();
        }

        /**
         * Sets all these entries, in batches. Each batch is one atomic command, and holds up to 160 entries
         * and 1 MiB for one partition. With <code>session</code> or <code>keepLifetime</code>, a batch holds
         * up to 80 entries. If the call fails, some batches may have taken effect.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Void> putMany(Map<K, V> items, Option... options) {
            return step().putMany(items, options).start();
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
         * Returns the first key and its value, or nothing if the map is empty.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Map.Entry<K, V>>> first(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/First", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyValuePair(k, v))));
        }

        /**
         * Returns the last key and its value, or nothing if the map is empty.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Map.Entry<K, V>>> last(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Last", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyValuePair(k, v))));
        }

        /**
         * Returns the entry with the greatest key that is at most <code>key</code>, or nothing if there is
         * none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Map.Entry<K, V>>> floor(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Floor", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .ofAllKeys()
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyValuePair(k, v))));
        }

        /**
         * Returns the entry with the smallest key that is at least <code>key</code>, or nothing if there is
         * none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Map.Entry<K, V>>> ceiling(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Ceiling", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .ofAllKeys()
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyValuePair(k, v))));
        }

        /**
         * Returns the last entry before <code>key</code>, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Map.Entry<K, V>>> lower(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Lower", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .ofAllKeys()
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyValuePair(k, v))));
        }

        /**
         * Returns the first entry after <code>key</code>, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Map.Entry<K, V>>> higher(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Higher", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .ofAllKeys()
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyValuePair(k, v))));
        }

        /**
         * Removes the first entry and returns its key and value, or nothing if the map is empty. A call that
         * is cancelled, or fails without an outcome, may have removed the entry. With several partitions, the
         * call is not atomic: another client may add a smaller key while it runs.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<Map.Entry<K, V>>> popFirst(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/PopFirst", Request.Mode.WRITE, options)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyValuePair(k, v))));
        }

        /**
         * Removes the last entry and returns it; see <code>popFirst</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<Map.Entry<K, V>>> popLast(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/PopLast", Request.Mode.WRITE, options)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofKeyValuePair(k, v))));
        }

        /**
         * Adds an entry with a new key, and returns the key. The key is <code>prefix</code> followed by a
         * 16-digit number, as in <code>job-0000000000000042</code>. Numbers only grow and are never reused,
         * so the entries with one prefix are sorted in the order in which they were appended. Some numbers
         * may be skipped.
         *
         * <p><code>ttl</code> and <code>session</code> are as in <code>put</code>. If the call is cancelled,
         * an entry that it created with <code>session</code> is removed again. With several partitions, the
         * entries of concurrent calls may become visible in a different order than their numbers.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean), <code>timeout</code>
         */
        public Step<K> append(K prefix, V value, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Append", Request.Mode.WRITE, options)
                .put(2, k, prefix, "prefix")
                .put(3, v, value, "value")
                .option(4, Codec.SECONDS, "ttl")
                .option(5, Codec.BOOL, "session")
                .step(in -> in.one(1, k));
        }

        /**
         * Returns the number of entries in a range, or with a prefix. The call reads all their keys, in pages
         * as <code>range</code> does. To count all entries without reading them, use <code>size</code>.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> count(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Count", Request.Mode.READ, options)
                .option(2, k, "start")
                .option(3, k, "end")
                .option(4, k, "prefix")
                .option(5, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix.
         * Returns how many it removed. Throws InvalidArgumentException if no argument is given; use
         * <code>clear</code> to remove everything.
         *
         * <p>The entries are removed one by one, so other clients may see the range partly removed. An entry
         * that is added meanwhile may stay. If the call fails or is cancelled, some entries may have been
         * removed. The key space, <code>client.kv</code>, removes a range atomically.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>timeout</code>
         */
        public Step<Long> removeRange(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/RemoveRange", Request.Mode.WRITE, options)
                .option(2, k, "start")
                .option(3, k, "end")
                .option(4, k, "prefix")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the value of <code>key</code>, or nothing if there is no entry. Throws UnreadableException
         * if the stored bytes are not a valid value.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<V>> get(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Get", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, v)));
        }

        /**
         * Returns the entry of <code>key</code> with its revisions and expiry, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Entry<V>>> entry(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Entry", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofEntry(v))));
        }

        /**
         * Returns whether <code>key</code> has an entry.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Boolean> contains(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Contains", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns whether the entry's value has <code>revision</code>, where 0 means that there is no entry.
         *
         * <p>As a step of a transaction, it fails the transaction if the revision differs. So the other steps
         * can depend on an entry that the transaction does not write. The check changes nothing, causes no
         * event, and needs only the right to read.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> check(K key, long revision, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Check", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .put(3, Codec.INT, revision, "revision")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the entry and returns its new revision. With <code>session</code>, the entry lives as long as
         * this client's session; see <code>DistributedMap</code>.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public Step<Long> put(K key, V value, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Put", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .option(4, Codec.SECONDS, "ttl")
                .option(5, Codec.BOOL, "session")
                .option(6, Codec.BOOL, "keepLifetime")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Sets the entry and returns the one it replaced, or nothing.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public Step<Optional<Entry<V>>> getAndPut(K key, V value, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/GetAndPut", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .option(4, Codec.SECONDS, "ttl")
                .option(5, Codec.BOOL, "session")
                .option(6, Codec.BOOL, "keepLifetime")
                .turn(Order.Turn.WRITE)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofEntry(v))));
        }

        /**
         * Sets the entry if the key has no entry yet. Returns whether it did. <code>keepLifetime</code> has
         * no effect here.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public Step<Boolean> putIfAbsent(K key, V value, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/PutIfAbsent", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .option(4, Codec.SECONDS, "ttl")
                .option(5, Codec.BOOL, "session")
                .option(6, Codec.BOOL, "keepLifetime")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the entry if its value still has <code>revision</code>. Returns whether it did. The entry
         * keeps its lifetime, unless the call names another.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public Step<Boolean> replace(K key, V value, long revision, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Replace", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, value, "value")
                .put(4, Codec.INT, revision, "revision")
                .option(5, Codec.SECONDS, "ttl")
                .option(6, Codec.BOOL, "session")
                .option(7, Codec.BOOL, "keepLifetime")
                .turn(Order.Turn.WRITE)
                .compares(v, 0, 2, 3, 0, 4,
                    new Comparison.Reader("/quorate.v1.SortedMapService/Entry", 3, false))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the entry to <code>updated</code> if it exists and its value is <code>old</code>. Returns
         * whether it did. The entry keeps its lifetime, unless the call names another. The two encoded values
         * together may have at most 1 MiB.
         *
         * <p>An equal value matches even if it is stored in another form, such as a dict with its keys in
         * another order. If the stored bytes differ from the encoding of <code>old</code>, the call can take
         * two more round trips.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public Step<Boolean> compareAndSet(K key, V old, V updated, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/CompareAndSet", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, v, old, "old")
                .put(4, v, updated, "updated")
                .option(5, Codec.SECONDS, "ttl")
                .option(6, Codec.BOOL, "session")
                .option(7, Codec.BOOL, "keepLifetime")
                .turn(Order.Turn.WRITE)
                .compares(v, 0, 2, 3, 4, 0,
                    new Comparison.Reader("/quorate.v1.SortedMapService/Get", 3, false))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes the entry, and returns whether it did. If <code>value</code> or <code>revision</code> is
         * given, the entry is removed only if it has that value or revision. Values are compared as by
         * <code>compareAndSet</code>.
         *
         * @param options <code>revision</code> (Long), <code>value</code> (V), <code>timeout</code>
         */
        public Step<Boolean> remove(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Remove", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "revision")
                .option(4, v, "value")
                .turn(Order.Turn.WRITE)
                .compares(v, 0, 2, 4, 0, 0,
                    new Comparison.Reader("/quorate.v1.SortedMapService/Get", 3, false))
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes the entry and returns its value, or nothing if there is none. It is atomic: of several
         * callers, one gets the value. If the stored bytes are not a valid value, the entry is still removed,
         * and UnreadableException is raised. A call that is cancelled, or fails without an outcome, may have
         * removed the entry.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<V>> pop(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Pop", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .turn(Order.Turn.WRITE)
                .step(in -> Optional.ofNullable(in.optional(1, v)));
        }

        /**
         * Returns the seconds until the entry expires. Returns <code>Quorate.FOREVER</code> if it is
         * permanent or ends with a session, and nothing if there is no entry.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Duration>> ttl(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Ttl", Request.Mode.READ, options)
                .put(2, k, key, "key")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.SECONDS)));
        }

        /**
         * Lets the entry expire <code>ttl</code> seconds from now, or never with
         * <code>Quorate.FOREVER</code>, and keeps its value. Returns false if there is no entry.
         *
         * <p>The entry gets a new revision, watches report a <code>put</code>, and an entry that was bound to
         * a session becomes independent of that session.
         *
         * @param ttl <code>Quorate.FOREVER</code>: never.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> setTtl(K key, Duration ttl, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/SetTtl", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, Codec.SECONDS, ttl, "ttl")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Adds <code>n</code>, which may be negative, to the entry's int and returns the sum. A missing entry
         * counts as 0. If <code>create</code> is false, a missing entry fails with NotFoundException instead.
         * Throws InvalidArgumentException if the value is not an int, and OverflowRefusedException if the sum
         * is beyond 64 bits; then nothing changes.
         *
         * <p>Without <code>ttl</code> or <code>session</code>, the entry keeps its expiry or session. Each
         * call with <code>ttl</code> restarts the time to live. With <code>keepLifetime</code>, only the call
         * that creates the entry sets it.
         *
         * @param options <code>n</code> (Long), <code>create</code> (Boolean), <code>ttl</code> (Duration),
         * <code>session</code> (Boolean), <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public Step<Long> increment(K key, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Increment", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .option(3, Codec.INT, "n")
                .option(4, Codec.BOOL, "create")
                .option(5, Codec.SECONDS, "ttl")
                .option(6, Codec.BOOL, "session")
                .option(7, Codec.BOOL, "keepLifetime")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds 1 to the entry's int, unless the entry has counted <code>member</code> before. For example, it
         * can count the finished parts of a job correctly even if a part reports twice. A member is a str,
         * bytes or int, like a key.
         *
         * <p>A missing entry counts as 0. A new member sets the entry's lifetime as <code>increment</code>
         * does. The entry forgets its members when it is removed, expires or is put again. Throws
         * InvalidArgumentException if the value is not an int.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public Step<Added> addOnce(K key, K member, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/AddOnce", Request.Mode.WRITE, options)
                .put(2, k, key, "key")
                .put(3, k, member, "member")
                .option(4, Codec.SECONDS, "ttl")
                .option(5, Codec.BOOL, "session")
                .option(6, Codec.BOOL, "keepLifetime")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Wire.ofAdded()));
        }

        /**
         * Waits until each of these keys has had an entry, and returns the values that it found.
         *
         * <p>It watches only these keys, and does not poll. For more than 256 keys it watches every key that
         * shares their common prefix. It also finds an entry that is removed again at once.
         *
         * @param options <code>timeout</code>
         */
        public Step<Map<K, V>> waitFor(Collection<? extends K> keys, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/WaitFor", Request.Mode.READ, options)
                .putAll(2, k, keys)
                .turn(Order.Turn.READ_AND_WAIT)
                .waiting()
                .step(in -> in.dict(1, Wire.ofKeyValuePair(k, v)));
        }

        /**
         * Waits until at least one key's revision differs from the revision given in <code>revisions</code>.
         * Revision 0 means that the key has no entry. Returns each changed key with its entry, or with
         * nothing if the entry is gone.
         *
         * <p>It returns at once if a key has changed already, so no change between two calls is missed. It
         * watches keys as <code>waitFor</code> does.
         *
         * @param options <code>timeout</code>
         */
        public Step<Map<K, Entry<V>>> waitForChange(Map<K, Long> revisions, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/WaitForChange", Request.Mode.READ, options)
                .putAll(2, Wire.ofKeyIntPair(k), revisions.entrySet())
                .turn(Order.Turn.READ_AND_WAIT)
                .waiting()
                .step(in -> in.dict(1, Wire.ofKeyEntryPair(k, v)));
        }

        /**
         * Returns the number of entries. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Size", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.SortedMapService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns the values of the <code>keys</code> that have entries.
         *
         * <p>A linearizable read shows all keys at one moment. Keys in several partitions take a second round
         * trip, to check that none has changed. If they keep changing, the call reads them in a transaction,
         * for which their writers wait. It fails with TooLargeException if they fit no transaction, as in
         * over 256 partitions.
         *
         * <p>At a weaker consistency level, only each page is atomic. A page holds up to 1,000 keys and 256
         * KiB from one partition.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Map<K, V>> getMany(Collection<? extends K> keys, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/GetMany", Request.Mode.READ, options)
                .putAll(2, k, keys)
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.dict(1, Wire.ofKeyValuePair(k, v)));
        }

        /**
         * Sets all these entries, in batches. Each batch is one atomic command, and holds up to 160 entries
         * and 1 MiB for one partition. With <code>session</code> or <code>keepLifetime</code>, a batch holds
         * up to 80 entries. If the call fails, some batches may have taken effect.
         *
         * @param options <code>ttl</code> (Duration), <code>session</code> (Boolean),
         * <code>keepLifetime</code> (Boolean), <code>timeout</code>
         */
        public Step<Void> putMany(Map<K, V> items, Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/PutMany", Request.Mode.WRITE, options)
                .split(2, Wire.ofKeyValuePair(k, v), items.entrySet())
                .option(3, Codec.SECONDS, "ttl")
                .option(4, Codec.BOOL, "session")
                .option(5, Codec.BOOL, "keepLifetime")
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.SortedMapService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.SortedMapService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
