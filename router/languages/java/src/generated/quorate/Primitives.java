// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import com.fasterxml.jackson.core.type.TypeReference;
import java.time.Duration;
import java.util.Collection;
import java.util.concurrent.CompletableFuture;

/**
 * Opens primitives by name, without I/O.
 */
public class Primitives {
    final Request.Target target;

    Primitives(Request.Target target) {
        this.target = target;
    }

    /**
     * Several locks, acquired all or none.
     *
     * <p>Every client acquires the locks in the order of their names, whatever the order in the call, so
     * callers never wait for each other in a circle. While a call waits for one lock, it holds the locks
     * whose names sort earlier. A program that acquires several of these locks in separate calls must use
     * the same order.
     *
     * <p>A name refers to the same lock here as in <code>client.lock</code>.
     *
     * @param options <code>namespace</code> (String), <code>delay</code> (Duration)
     */
    public DistributedLocks locks(Collection<? extends String> names, Option... options) {
        var opened = new Request(target, "locks", null, options)
            .putAll(2, Codec.STR, names)
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.SECONDS, "delay");
        return new DistributedLocks(opened.target());
    }

    /**
     * Entries by key, shared by all clients.
     *
     * <p>Keys are str, bytes or int (64-bit), at most 1 KiB; 1 and "1" are different keys. Values are
     * null, bool, int (64-bit), float, str, bytes, list, dict with str keys, or datetime with a time
     * zone, at most 1 MiB encoded and 16 deep. Anything else fails with InvalidArgumentException, or
     * TooLargeException, before it is sent.
     *
     * <p>Dicts keep the order of their keys. Where values are compared, that order does not matter, and
     * 1, 1.0 and true differ.
     *
     * <p>Other clients may store bytes that are not a valid value or key. <code>get</code> then fails
     * with <code>UnreadableException</code>. Listings, watches and <code>getMany</code> continue, and
     * return an <code>UnreadableException</code> in place of the value or key. Such an entry can be
     * removed, and its value replaced, like any other.
     *
     * <p>A map has 16 partitions by default. When the map is created, <code>partitions</code> can choose
     * from 1 to 1,024, and <code>pinned</code> chooses a single partition. The hash of an entry's key
     * selects its partition. Calls about one entry are linearizable, and so is <code>getMany</code>. Any
     * other call about several entries is atomic within a partition at most.
     *
     * <p><code>ttl</code> is a time to live in seconds, above 0. It is measured on the cluster's
     * replicated clock. An entry never expires early, but may stay visible a little longer. That clock
     * stands still while the cluster is down.
     *
     * <p>An entry put with <code>session=true</code> lives as long as this client's session. It
     * disappears for all clients when this client is closed or loses its lease with the entry's group;
     * watches then report <code>expired</code>. The client keeps the lease alive until this handle
     * removes the entry or puts it again. The put itself fails with SessionLostException if the lease is
     * lost meanwhile.
     *
     * <p>Without <code>ttl</code> or <code>session</code>, <code>put</code>, <code>putMany</code> and
     * <code>getAndPut</code> make the entry permanent. The calls that update an entry keep its expiry or
     * session: <code>replace</code>, <code>compareAndSet</code>, <code>compute</code>,
     * <code>increment</code> and <code>addOnce</code>. With <code>keepLifetime</code>, an entry that
     * exists always keeps them, so <code>ttl</code> and <code>session</code> apply only to a new entry.
     *
     * <p><code>replace</code>, <code>compareAndSet</code> and <code>compute</code> make the entry
     * permanent if <code>keepLifetime</code> is given as false.
     *
     * <p>Each key has a lock, whether or not it has an entry, see <code>KeyLock</code>. The lock is
     * advisory: clients that do not ask for it can still change the entry.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
     * the session lives, a write takes effect exactly once, however often the client has to send it.
     * <code>read</code> sets the consistency level of a read; the default is the handle's.
     *
     * <p>Remove an entry with <code>session=true</code> through the handle that put it. If another handle
     * or client removes it, this client keeps about 400 bytes for it.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K, V> DistributedMap<K, V> map(String name, Class<K> keyType, Class<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "map", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedMap<K, V>(opened.target(), k, v);
    }

    /**
     * Entries by key, shared by all clients.
     *
     * <p>Keys are str, bytes or int (64-bit), at most 1 KiB; 1 and "1" are different keys. Values are
     * null, bool, int (64-bit), float, str, bytes, list, dict with str keys, or datetime with a time
     * zone, at most 1 MiB encoded and 16 deep. Anything else fails with InvalidArgumentException, or
     * TooLargeException, before it is sent.
     *
     * <p>Dicts keep the order of their keys. Where values are compared, that order does not matter, and
     * 1, 1.0 and true differ.
     *
     * <p>Other clients may store bytes that are not a valid value or key. <code>get</code> then fails
     * with <code>UnreadableException</code>. Listings, watches and <code>getMany</code> continue, and
     * return an <code>UnreadableException</code> in place of the value or key. Such an entry can be
     * removed, and its value replaced, like any other.
     *
     * <p>A map has 16 partitions by default. When the map is created, <code>partitions</code> can choose
     * from 1 to 1,024, and <code>pinned</code> chooses a single partition. The hash of an entry's key
     * selects its partition. Calls about one entry are linearizable, and so is <code>getMany</code>. Any
     * other call about several entries is atomic within a partition at most.
     *
     * <p><code>ttl</code> is a time to live in seconds, above 0. It is measured on the cluster's
     * replicated clock. An entry never expires early, but may stay visible a little longer. That clock
     * stands still while the cluster is down.
     *
     * <p>An entry put with <code>session=true</code> lives as long as this client's session. It
     * disappears for all clients when this client is closed or loses its lease with the entry's group;
     * watches then report <code>expired</code>. The client keeps the lease alive until this handle
     * removes the entry or puts it again. The put itself fails with SessionLostException if the lease is
     * lost meanwhile.
     *
     * <p>Without <code>ttl</code> or <code>session</code>, <code>put</code>, <code>putMany</code> and
     * <code>getAndPut</code> make the entry permanent. The calls that update an entry keep its expiry or
     * session: <code>replace</code>, <code>compareAndSet</code>, <code>compute</code>,
     * <code>increment</code> and <code>addOnce</code>. With <code>keepLifetime</code>, an entry that
     * exists always keeps them, so <code>ttl</code> and <code>session</code> apply only to a new entry.
     *
     * <p><code>replace</code>, <code>compareAndSet</code> and <code>compute</code> make the entry
     * permanent if <code>keepLifetime</code> is given as false.
     *
     * <p>Each key has a lock, whether or not it has an entry, see <code>KeyLock</code>. The lock is
     * advisory: clients that do not ask for it can still change the entry.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
     * the session lives, a write takes effect exactly once, however often the client has to send it.
     * <code>read</code> sets the consistency level of a read; the default is the handle's.
     *
     * <p>Remove an entry with <code>session=true</code> through the handle that put it. If another handle
     * or client removes it, this client keeps about 400 bytes for it.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K, V> DistributedMap<K, V> map(String name, Class<K> keyType, TypeReference<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "map", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedMap<K, V>(opened.target(), k, v);
    }

    /**
     * A signed 64-bit integer shared by all clients. It is 0 until first written.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
     * the session lives, a write takes effect exactly once, however often the client has to send it.
     * Arguments must be ints of 64 bits; anything else fails with InvalidArgumentException.
     * <code>read</code> sets the consistency level of a read; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public DistributedCounter counter(String name, Option... options) {
        var opened = new Request(target, "counter", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedCounter(opened.target());
    }

    /**
     * A distributed mutex: it has one holder at a time among all clients of the cluster, first come,
     * first served.
     *
     * <p>Only the fencing token, <code>grant.token</code>, protects a resource outside the cluster: send
     * the token with each request, and make the resource reject tokens below the highest that it has
     * seen. For co-located data, write in a transaction with the grant's <code>check</code>.
     *
     * <p><code>delay</code> protects resources that do not check tokens: if the client's session ends
     * before the release, the lock stays closed for this many seconds. That gives a partitioned client
     * time to notice that it has lost the lock.
     *
     * <p>The cluster removes a lock 30 to 60 seconds after its last use. Handles keep working and tokens
     * keep growing; only listings, <code>exists</code> and positions show the removal.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>delay</code>
     * (Duration), <code>read</code> (ReadLevel)
     */
    public DistributedLock lock(String name, Option... options) {
        var opened = new Request(target, "lock", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.SECONDS, "delay")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedLock(opened.target());
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedValue<V> value(String name, Class<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "value", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedValue<V>(opened.target(), v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedValue<V> value(String name, TypeReference<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "value", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedValue<V>(opened.target(), v);
    }

    /**
     * Distinct elements, shared by all clients.
     *
     * <p>Elements are str, bytes or int (64-bit), at most 1 KiB, like the keys of a map; 1 and "1"
     * differ. Anything else fails with InvalidArgumentException, or TooLargeException, before it is sent.
     * Other clients may store bytes that are not a valid element. Listings and watches return a
     * <code>UnreadableException</code> in place of such bytes. <code>remove</code> accepts that object.
     *
     * <p>A set has 16 partitions by default. When the set is created, <code>partitions</code> can choose
     * from 1 to 1,024, and <code>pinned</code> chooses a single partition. The hash of an element selects
     * its partition. Calls about one element are linearizable. A call about several elements is atomic
     * within a partition at most.
     *
     * <p><code>ttl</code> is a time to live in seconds, above 0. It is measured on the cluster's
     * replicated clock. An element never expires early, but may stay visible a little longer. That clock
     * stands still while the cluster is down.
     *
     * <p>Watches report the events <code>put</code>, <code>removed</code>, <code>expired</code> and
     * <code>cleared</code>. Adding an element causes a <code>put</code>, even if the set already has it.
     * The element is the event's key; there is no value.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
     * the session lives, a write takes effect exactly once, however often the client has to send it.
     * <code>read</code> sets the consistency level of a read; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K> DistributedSet<K> set(String name, Class<K> keyType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        var opened = new Request(target, "set", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedSet<K>(opened.target(), k);
    }

    /**
     * A first-in, first-out queue shared by all clients. Each element is delivered to only one client.
     *
     * <p>A queue accepts the same values as a map. <code>capacity</code> (at least 1) limits the number
     * of elements, if it is given when the queue is created. Offering to a full queue fails with
     * <code>QueueFullException</code> and changes nothing. A handle without <code>capacity</code> uses
     * the queue as it is. Pass <code>capacity</code> in every program, because the first write creates
     * the queue, even if that write is a <code>take</code>. <code>configure</code> changes the capacity.
     *
     * <p><code>poll</code> and <code>take</code> remove an element and deliver it to this caller only. If
     * the call is cancelled, the element returns to its place. Each element is delivered at most once, so
     * **an element is lost** if its receiver dies before it has processed it. That includes the one round
     * trip in which the client fetches the element. A <code>take</code> that only waits can lose nothing.
     *
     * <p>Other clients may offer bytes that are not a valid value. <code>poll</code> and
     * <code>take</code> remove such an element and raise <code>UnreadableException</code>, whose
     * <code>data</code> has the bytes. <code>peek</code> raises it, too. Listings and watches continue,
     * and return an <code>UnreadableException</code> in place of the element.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails.
     * <code>read</code> sets the consistency level of a read; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>capacity</code> (Long), <code>read</code> (ReadLevel)
     */
    public <V> DistributedQueue<V> queue(String name, Class<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "queue", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "capacity")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedQueue<V>(opened.target(), v);
    }

    /**
     * A first-in, first-out queue shared by all clients. Each element is delivered to only one client.
     *
     * <p>A queue accepts the same values as a map. <code>capacity</code> (at least 1) limits the number
     * of elements, if it is given when the queue is created. Offering to a full queue fails with
     * <code>QueueFullException</code> and changes nothing. A handle without <code>capacity</code> uses
     * the queue as it is. Pass <code>capacity</code> in every program, because the first write creates
     * the queue, even if that write is a <code>take</code>. <code>configure</code> changes the capacity.
     *
     * <p><code>poll</code> and <code>take</code> remove an element and deliver it to this caller only. If
     * the call is cancelled, the element returns to its place. Each element is delivered at most once, so
     * **an element is lost** if its receiver dies before it has processed it. That includes the one round
     * trip in which the client fetches the element. A <code>take</code> that only waits can lose nothing.
     *
     * <p>Other clients may offer bytes that are not a valid value. <code>poll</code> and
     * <code>take</code> remove such an element and raise <code>UnreadableException</code>, whose
     * <code>data</code> has the bytes. <code>peek</code> raises it, too. Listings and watches continue,
     * and return an <code>UnreadableException</code> in place of the element.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails.
     * <code>read</code> sets the consistency level of a read; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>capacity</code> (Long), <code>read</code> (ReadLevel)
     */
    public <V> DistributedQueue<V> queue(String name, TypeReference<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "queue", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "capacity")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedQueue<V>(opened.target(), v);
    }

    /**
     * Elects one leader at a time among all clients that campaign. Candidates lead in the order in which
     * they arrived.
     *
     * <p><code>term.term</code> is the fencing token. Send it along with the leader's requests, and have
     * their receivers reject lower tokens. Nothing else can stop a previous leader that does not yet know
     * it was replaced.
     *
     * <p>A client may campaign several times at once; each campaign is a separate candidate.
     * <code>observe</code> reports each change of leader.
     *
     * <p>The cluster removes an election without candidates 15 to 16 minutes after its last use. A watch
     * or <code>observe</code> counts as a use. Fencing tokens keep growing after a removal.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedElection<V> election(String name, Class<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "election", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedElection<V>(opened.target(), v);
    }

    /**
     * Elects one leader at a time among all clients that campaign. Candidates lead in the order in which
     * they arrived.
     *
     * <p><code>term.term</code> is the fencing token. Send it along with the leader's requests, and have
     * their receivers reject lower tokens. Nothing else can stop a previous leader that does not yet know
     * it was replaced.
     *
     * <p>A client may campaign several times at once; each campaign is a separate candidate.
     * <code>observe</code> reports each change of leader.
     *
     * <p>The cluster removes an election without candidates 15 to 16 minutes after its last use. A watch
     * or <code>observe</code> counts as a use. Fencing tokens keep growing after a removal.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedElection<V> election(String name, TypeReference<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "election", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedElection<V>(opened.target(), v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedList<V> list(String name, Class<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "list", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedList<V>(opened.target(), v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedList<V> list(String name, TypeReference<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "list", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedList<V>(opened.target(), v);
    }

    /**
     * A work queue, which distributes tasks to workers. Each task is assigned to one worker at a time,
     * until a worker completes it.
     *
     * <p>A worker holds a task under its client's lease. The client renews the lease for as long as it
     * runs. If the worker dies, freezes or is partitioned from the cluster, the lease ends and the next
     * worker gets the task. The previous worker cannot complete it any more. So a task runs **at least
     * once**: it may run twice if a worker is lost before the cluster knows that the task is done.
     * <code>task.token</code> is a fencing token: send it along with changes outside the cluster, and
     * reject lower tokens for the same task there.
     *
     * <p>Workers get tasks with a higher <code>priority</code> first, and those of equal priority in the
     * order in which they were submitted. A task that is returned takes its old place. A task that keeps
     * failing moves behind the ready tasks of the same priority. From its third attempt on, that happens
     * whenever its retry delay or its timeout ends. It also happens after the task has lost ten workers.
     * A task's <code>lane</code> and <code>sequence</code> change this order: see <code>submit</code>.
     *
     * <p><code>attempts</code> (at least 1) limits how often a task may fail, if it is given when the
     * queue is created. After that many failures, the task becomes a dead letter:
     * <code>deadLetters</code> lists them, and <code>retry</code> queues one again. Without
     * <code>attempts</code>, a task is tried until a worker completes it. A handle without
     * <code>attempts</code> uses the queue as it is. Pass <code>attempts</code> in every program, because
     * the first write creates the queue, even if that write is a worker's <code>take</code>.
     * <code>configure</code> changes the limit.
     *
     * <p>An attempt does not count as failed if its worker is stopped, killed or partitioned. But a task
     * may crash its workers: if <code>attempts</code> is given, a task that has lost 10 workers is a dead
     * letter, too, and its <code>reason</code> says so. Workers that are lost within half a session
     * timeout count as one. A task that has lost two workers runs apart from other such tasks, so that it
     * does not take them with it. A worker gets at most 64 of them at once, then 16 and 4 after further
     * losses, and only one from the fifth loss on.
     *
     * <p>A task can be any value that a map accepts. Every call waits for the cluster and fails with
     * <code>QuorateError</code> if that fails. <code>read</code> sets the consistency level of a read;
     * the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>attempts</code> (Long), <code>read</code> (ReadLevel)
     */
    public <V> DistributedWorkQueue<V> workQueue(String name, Class<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "workQueue", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "attempts")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedWorkQueue<V>(opened.target(), v);
    }

    /**
     * A work queue, which distributes tasks to workers. Each task is assigned to one worker at a time,
     * until a worker completes it.
     *
     * <p>A worker holds a task under its client's lease. The client renews the lease for as long as it
     * runs. If the worker dies, freezes or is partitioned from the cluster, the lease ends and the next
     * worker gets the task. The previous worker cannot complete it any more. So a task runs **at least
     * once**: it may run twice if a worker is lost before the cluster knows that the task is done.
     * <code>task.token</code> is a fencing token: send it along with changes outside the cluster, and
     * reject lower tokens for the same task there.
     *
     * <p>Workers get tasks with a higher <code>priority</code> first, and those of equal priority in the
     * order in which they were submitted. A task that is returned takes its old place. A task that keeps
     * failing moves behind the ready tasks of the same priority. From its third attempt on, that happens
     * whenever its retry delay or its timeout ends. It also happens after the task has lost ten workers.
     * A task's <code>lane</code> and <code>sequence</code> change this order: see <code>submit</code>.
     *
     * <p><code>attempts</code> (at least 1) limits how often a task may fail, if it is given when the
     * queue is created. After that many failures, the task becomes a dead letter:
     * <code>deadLetters</code> lists them, and <code>retry</code> queues one again. Without
     * <code>attempts</code>, a task is tried until a worker completes it. A handle without
     * <code>attempts</code> uses the queue as it is. Pass <code>attempts</code> in every program, because
     * the first write creates the queue, even if that write is a worker's <code>take</code>.
     * <code>configure</code> changes the limit.
     *
     * <p>An attempt does not count as failed if its worker is stopped, killed or partitioned. But a task
     * may crash its workers: if <code>attempts</code> is given, a task that has lost 10 workers is a dead
     * letter, too, and its <code>reason</code> says so. Workers that are lost within half a session
     * timeout count as one. A task that has lost two workers runs apart from other such tasks, so that it
     * does not take them with it. A worker gets at most 64 of them at once, then 16 and 4 after further
     * losses, and only one from the fifth loss on.
     *
     * <p>A task can be any value that a map accepts. Every call waits for the cluster and fails with
     * <code>QuorateError</code> if that fails. <code>read</code> sets the consistency level of a read;
     * the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>attempts</code> (Long), <code>read</code> (ReadLevel)
     */
    public <V> DistributedWorkQueue<V> workQueue(String name, TypeReference<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "workQueue", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "attempts")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedWorkQueue<V>(opened.target(), v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>permits</code> (Long), <code>read</code> (ReadLevel)
     */
    public DistributedSemaphore semaphore(String name, Option... options) {
        var opened = new Request(target, "semaphore", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "permits")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedSemaphore(opened.target());
    }

    /**
     * A lock for many readers or one writer at a time, among all clients of the cluster.
     *
     * <p>A writer's fencing token, <code>grant.token</code>, is higher than those of all previous
     * holders. Send the token with each write, and make the resource reject tokens below the last
     * writer's token.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public DistributedReadWriteLock readWriteLock(String name, Option... options) {
        var opened = new Request(target, "readWriteLock", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedReadWriteLock(opened.target());
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K> DistributedCounterMap<K> counterMap(String name, Class<K> keyType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        var opened = new Request(target, "counterMap", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedCounterMap<K>(opened.target(), k);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K, V> DistributedMultimap<K, V> multimap(String name, Class<K> keyType, Class<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType, true);
        var opened = new Request(target, "multimap", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedMultimap<K, V>(opened.target(), k, v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K, V> DistributedMultimap<K, V> multimap(String name, Class<K> keyType, TypeReference<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType.getType(), true);
        var opened = new Request(target, "multimap", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedMultimap<K, V>(opened.target(), k, v);
    }

    /**
     * A group of clients that know each other: for service discovery, and for work among peers.
     *
     * <p>Members receive messages and acknowledge them. <code>send</code> addresses a specific member,
     * <code>sendAny</code> any one member, and <code>sendAll</code> every member. Senders need not be
     * members.
     *
     * <p>These are groups of your programs. A *Raft group* is something else: nodes that replicate a part
     * of all data. On the command line, this type is <code>quorate client-group</code>, and <code>quorate
     * group</code> is about Raft groups.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <K, V> DistributedGroup<K, V> group(String name, Class<K> keyType, Class<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "group", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedGroup<K, V>(opened.target(), k, v);
    }

    /**
     * A group of clients that know each other: for service discovery, and for work among peers.
     *
     * <p>Members receive messages and acknowledge them. <code>send</code> addresses a specific member,
     * <code>sendAny</code> any one member, and <code>sendAll</code> every member. Senders need not be
     * members.
     *
     * <p>These are groups of your programs. A *Raft group* is something else: nodes that replicate a part
     * of all data. On the command line, this type is <code>quorate client-group</code>, and <code>quorate
     * group</code> is about Raft groups.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <K, V> DistributedGroup<K, V> group(String name, Class<K> keyType, TypeReference<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "group", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedGroup<K, V>(opened.target(), k, v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K, V> DistributedSortedMap<K, V> sortedMap(String name, Class<K> keyType, Class<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "sortedMap", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedSortedMap<K, V>(opened.target(), k, v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K, V> DistributedSortedMap<K, V> sortedMap(String name, Class<K> keyType, TypeReference<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "sortedMap", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedSortedMap<K, V>(opened.target(), k, v);
    }

    /**
     * A set whose elements are sorted. Ints come first, then bytes, then strs. Strs are sorted by code
     * point. A sorted set has all methods of <code>DistributedSet</code>. It can also find an element's
     * neighbours, a range of elements, and the first and last elements.
     *
     * <p>Like a sorted map, it has one partition by default, so that each call sees and changes one
     * consistent state. With <code>partitions</code> (1 to 1,024), given when the set is created,
     * elements are spread over many groups; see <code>DistributedSortedMap</code>.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>partitions</code> (Long), <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K> DistributedSortedSet<K> sortedSet(String name, Class<K> keyType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        var opened = new Request(target, "sortedSet", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "partitions")
            .option(6, Codec.BOOL, "pinned")
            .option(7, Wire.ofReadLevel(), "read");
        return new DistributedSortedSet<K>(opened.target(), k);
    }

    /**
     * A count that clients count down, while others wait until it is 0: "continue when all five have
     * started".
     *
     * <p><code>count</code> sets the initial count if this call creates the latch; the default is 1.
     * Another handle must give the same number, or omit it. A latch stays open once its count is 0, until
     * <code>reset</code>.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>count</code>
     * (Long), <code>read</code> (ReadLevel)
     */
    public DistributedLatch latch(String name, Option... options) {
        var opened = new Request(target, "latch", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "count")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedLatch(opened.target());
    }

    /**
     * A barrier at which a fixed number of parties wait for each other. Each call is a party, even if
     * several come from one client.
     *
     * <p><code>await</code> returns once <code>parties</code> calls wait, and the barrier then starts
     * over for later calls. <code>enter</code> and <code>leave</code> are for work in rounds: all parties
     * begin together, and no party continues until all have finished.
     *
     * <p><code>parties</code> sets the number of parties if this call creates the barrier; the default is
     * 2. Another handle must give the same number, or omit it. <code>configure</code> changes the number.
     *
     * <p>If the session of a client ends while it waits, the others would wait in vain. So the barrier is
     * then *broken*: all waiting calls raise BrokenBarrierException, and so do later ones until
     * <code>reset</code>. A cancelled call breaks nothing. Rounds are never broken: a party that is lost
     * counts as having left.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String),
     * <code>parties</code> (Long), <code>read</code> (ReadLevel)
     */
    public DistributedBarrier barrier(String name, Option... options) {
        var opened = new Request(target, "barrier", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "parties")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedBarrier(opened.target());
    }

    /**
     * Generates numbers that no other call ever gets, in any session and after any restart: 1, 2, 3, … If
     * the generator is deleted, a new generator with the same name continues after these numbers.
     *
     * <p>The handle fetches <code>block</code> ids at once, by default 1,000, and <code>next</code>
     * returns most of them without waiting for the cluster. So reuse the handle. If you discard it, the
     * ids that it has fetched but not returned are lost. Ids from different clients are not in the order
     * of the calls.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>block</code>
     * (Long), <code>read</code> (ReadLevel)
     */
    public DistributedIdGenerator idGenerator(String name, Option... options) {
        var opened = new Request(target, "idGenerator", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "block")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedIdGenerator(opened.target());
    }

    /**
     * Limits how often calls pass for each key, among all clients.
     *
     * <p>A key regains <code>rate</code> in <code>per</code> seconds, evenly, and saves up at most
     * <code>burst</code>, which is <code>rate</code> by default. So in any time t, calls with a total
     * cost of at most <code>burst + rate * t / per</code> pass for a key, also across restarts and
     * failovers. A call that is refused, or cancelled while it waits, uses nothing up.
     *
     * <p>The rate belongs to the handle, so a deploy can change it. Handles with different rates share a
     * key's time: a call uses up <code>cost / rate</code> of its own <code>per</code>. No handle exceeds
     * its own limit, and the calls of a slow handle delay those of a fast one.
     *
     * <p>Keys are str, bytes or int, like those of a map. A key takes no space once it has its whole
     * burst again. A rate limit has 16 partitions by default. When you create it, <code>partitions</code>
     * sets another count (1 to 1,024), and <code>pinned</code> gives it a single partition.
     *
     * <p>A full disk or quota refuses calls only if the limit needs more than a minute to regain its
     * burst.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>rate</code>
     * (Long), <code>per</code> (Duration), <code>burst</code> (Long), <code>partitions</code> (Long),
     * <code>pinned</code> (Boolean), <code>read</code> (ReadLevel)
     */
    public <K> DistributedRateLimit<K> rateLimit(String name, Class<K> keyType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        var opened = new Request(target, "rateLimit", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.INT, "rate")
            .option(6, Codec.SECONDS, "per")
            .option(7, Codec.INT, "burst")
            .option(8, Codec.INT, "partitions")
            .option(9, Codec.BOOL, "pinned")
            .option(10, Wire.ofReadLevel(), "read");
        return new DistributedRateLimit<K>(opened.target(), k);
    }

    /**
     * An append-only sequence of entries, which all clients can read any number of times.
     *
     * <p>An entry has an index, from 0, which never changes. Indexes are consecutive, but skip ahead
     * after a restore, and continue after the log is deleted. <code>read</code> reads the existing
     * entries, and <code>tail</code> also follows new entries. <code>consume</code> follows the log as a
     * named consumer, whose position the cluster remembers. After a restart of the program, or of the
     * whole cluster, the consumer resumes where it stopped.
     *
     * <p>A log grows until it is trimmed: <code>retain</code> limits the number, the size or the age of
     * the entries, and <code>trim</code> removes the oldest entries. Neither waits for slow consumers. A
     * consumer that has missed entries fails with <code>EntriesMissedException</code> with the number of
     * missed entries. The consumer can then continue.
     *
     * <p>A log accepts the same values as a map. Every call waits for the cluster and fails with
     * <code>QuorateError</code> if that fails. <code>read</code> sets the consistency level of a read;
     * the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedLog<V> log(String name, Class<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "log", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedLog<V>(opened.target(), v);
    }

    /**
     * An append-only sequence of entries, which all clients can read any number of times.
     *
     * <p>An entry has an index, from 0, which never changes. Indexes are consecutive, but skip ahead
     * after a restore, and continue after the log is deleted. <code>read</code> reads the existing
     * entries, and <code>tail</code> also follows new entries. <code>consume</code> follows the log as a
     * named consumer, whose position the cluster remembers. After a restart of the program, or of the
     * whole cluster, the consumer resumes where it stopped.
     *
     * <p>A log grows until it is trimmed: <code>retain</code> limits the number, the size or the age of
     * the entries, and <code>trim</code> removes the oldest entries. Neither waits for slow consumers. A
     * consumer that has missed entries fails with <code>EntriesMissedException</code> with the number of
     * missed entries. The consumer can then continue.
     *
     * <p>A log accepts the same values as a map. Every call waits for the cluster and fails with
     * <code>QuorateError</code> if that fails. <code>read</code> sets the consistency level of a read;
     * the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedLog<V> log(String name, TypeReference<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "log", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedLog<V>(opened.target(), v);
    }

    /**
     * A replicated state machine of your own class; see <code>StateMachine</code>.
     *
     * <p><code>kind</code> is the class or its name. A plain name means version 1; <code>"Seats:2"</code>
     * selects version 2. The nodes must have loaded the class: <code>quorate serve --machine
     * MODULE</code>. The first command creates the machine. If <code>kind</code> has a higher version
     * than the machine, the first command upgrades it, provided that all nodes have loaded that version.
     * Without <code>kind</code>, calls use the machine's current class and version.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
     * the session lives, a command takes effect exactly once, however often the client has to send it.
     * <code>CommandRefusedException</code> has the reason that the machine gave. Its subclass
     * <code>CallMismatchException</code> says that the class lacks the method, or that the arguments do
     * not fit. <code>read</code> sets the consistency level of a query; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>kind</code>
     * (String), <code>read</code> (ReadLevel)
     */
    public <K, V> DistributedMachine<K, V> machine(String name, Class<K> keyType, Class<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "machine", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.STR, "kind")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedMachine<K, V>(opened.target(), k, v);
    }

    /**
     * A replicated state machine of your own class; see <code>StateMachine</code>.
     *
     * <p><code>kind</code> is the class or its name. A plain name means version 1; <code>"Seats:2"</code>
     * selects version 2. The nodes must have loaded the class: <code>quorate serve --machine
     * MODULE</code>. The first command creates the machine. If <code>kind</code> has a higher version
     * than the machine, the first command upgrades it, provided that all nodes have loaded that version.
     * Without <code>kind</code>, calls use the machine's current class and version.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
     * the session lives, a command takes effect exactly once, however often the client has to send it.
     * <code>CommandRefusedException</code> has the reason that the machine gave. Its subclass
     * <code>CallMismatchException</code> says that the class lacks the method, or that the arguments do
     * not fit. <code>read</code> sets the consistency level of a query; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>kind</code>
     * (String), <code>read</code> (ReadLevel)
     */
    public <K, V> DistributedMachine<K, V> machine(String name, Class<K> keyType, TypeReference<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "machine", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Codec.STR, "kind")
            .option(6, Wire.ofReadLevel(), "read");
        return new DistributedMachine<K, V>(opened.target(), k, v);
    }

    /**
     * Nodes by path, such as <code>/config/db</code>, each with a value and any number of children.
     *
     * <p>A path has up to 100 names and 1 KiB in UTF-8, with a slash before each name. A name is any text
     * without slashes or zero bytes, except <code>.</code> and <code>..</code>. The root, <code>/</code>,
     * always exists and has no value. A tree accepts the same values as a map.
     *
     * <p>A node made with <code>session=true</code> lives as long as this client's session, and cannot
     * have children. With <code>sequential=true</code> the cluster adds a new number to the name.
     * Programs written for ZooKeeper build locks and elections from these two options; Quorate has
     * dedicated types for both.
     *
     * <p>The whole tree is in one Raft group, so calls take effect one after the other. The cost of a
     * call does not depend on the node's depth.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
     * the session lives, a write takes effect exactly once, however often the client has to send it.
     * <code>read</code> sets the consistency level of a read; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedTree<V> tree(String name, Class<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "tree", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedTree<V>(opened.target(), v);
    }

    /**
     * Nodes by path, such as <code>/config/db</code>, each with a value and any number of children.
     *
     * <p>A path has up to 100 names and 1 KiB in UTF-8, with a slash before each name. A name is any text
     * without slashes or zero bytes, except <code>.</code> and <code>..</code>. The root, <code>/</code>,
     * always exists and has no value. A tree accepts the same values as a map.
     *
     * <p>A node made with <code>session=true</code> lives as long as this client's session, and cannot
     * have children. With <code>sequential=true</code> the cluster adds a new number to the name.
     * Programs written for ZooKeeper build locks and elections from these two options; Quorate has
     * dedicated types for both.
     *
     * <p>The whole tree is in one Raft group, so calls take effect one after the other. The cost of a
     * call does not depend on the node's depth.
     *
     * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
     * the session lives, a write takes effect exactly once, however often the client has to send it.
     * <code>read</code> sets the consistency level of a read; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <V> DistributedTree<V> tree(String name, TypeReference<V> valueType, Option... options) {
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "tree", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedTree<V>(opened.target(), v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <K, V> DistributedKv<K, V> kv(String name, Class<K> keyType, Class<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType, false);
        var opened = new Request(target, "kv", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedKv<K, V>(opened.target(), k, v);
    }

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
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public <K, V> DistributedKv<K, V> kv(String name, Class<K> keyType, TypeReference<V> valueType, Option... options) {
        Codec<K> k = target.link().values.codec(keyType, true);
        Codec<V> v = target.link().values.codec(valueType.getType(), false);
        var opened = new Request(target, "kv", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedKv<K, V>(opened.target(), k, v);
    }

    /**
     * A key space that Python programs share with etcd's clients. Both see the same keys and values, as
     * bytes, and the same revisions.
     *
     * <p>In each namespace, the etcd API serves the key space named <code>etcd</code>. That is also this
     * handle's default name. Revisions are numbered as in etcd: the first change has revision 2, and each
     * call that changes something adds 1. Keys and values that are given as text are encoded as UTF-8.
     *
     * <p>Every earlier revision can be read until <code>compact</code>. Reading a compacted revision
     * fails with <code>CompactedException</code>. The revisions skip far ahead after a restore from a
     * backup, and after the key space is deleted and created again.
     *
     * <p>If you delete the key space, the watches of etcd's clients end with the "compacted" error, and
     * their waiting calls fail with <code>session is expired</code>. The etcd API then reports revision 1
     * until the next write, which gets a higher revision than any before the deletion.
     *
     * <p>Programs that need no compatibility with etcd are better served by <code>DistributedKv</code>.
     * Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While the
     * session lives, a write takes effect exactly once. <code>read</code> sets the consistency level of a
     * read; the default is the handle's.
     *
     * @param options <code>namespace</code> (String), <code>together</code> (String), <code>read</code>
     * (ReadLevel)
     */
    public DistributedEtcd etcd(String name, Option... options) {
        var opened = new Request(target, "etcd", null, options)
            .put(2, Codec.STR, name, "name")
            .option(3, Codec.STR, "namespace")
            .option(4, Codec.STR, "together")
            .option(5, Wire.ofReadLevel(), "read");
        return new DistributedEtcd(opened.target());
    }

    /**
     * Waits until a node is connected.
     *
     * <p>Throws <code>UnavailableException</code> as soon as every known address has refused, with the
     * reason for each: connection refused, unknown host name, or another protocol. Addresses that do not
     * answer are tried until the caller's timeout.
     *
     * @param options <code>timeout</code>
     */
    public void reach(Option... options) {
        step().reach(options).call();
    }

    /**
     * Whether a primitive of this name exists, whatever its type. A primitive that is being deleted still
     * exists until the deletion is complete.
     *
     * @param options <code>namespace</code> (String), <code>timeout</code>
     */
    public boolean exists(String name, Option... options) {
        return step().exists(name, options).call();
    }

    /**
     * Lists primitives, ordered by name. Each item has <code>name</code>, <code>type</code>,
     * <code>created</code> (a revision) and <code>partitions</code>.
     *
     * <p><code>prefix</code> selects names that begin with it, and <code>type</code> a single type, such
     * as <code>"map"</code>. Names are fetched in pages, so changes during the listing may be missing.
     *
     * <p><code>together</code> selects the primitives that have this co-location key. The
     * <code>name</code> of such a primitive begins with its key and the character U+001F. The client can
     * also open the primitive by that full name. An item's <code>together</code> attribute is the key,
     * and its <code>ownName</code> is the rest of the name.
     *
     * <p>Throws InvalidArgumentException for an unknown type.
     *
     * @param options <code>prefix</code> (String), <code>type</code> (String), <code>namespace</code>
     * (String), <code>together</code> (String), <code>timeout</code>
     */
    public Cursor<Listing> primitives(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.ClientService/Primitives", Request.Mode.READ, options)
            .option(2, Codec.STR, "prefix")
            .option(3, Codec.STR, "type")
            .option(4, Codec.STR, "namespace")
            .option(5, Codec.STR, "together"),
            in -> in.one(1, Wire.ofListing()));
    }

    /**
     * Lists the namespaces that have primitives, ordered by name. Each item has <code>name</code>, which
     * is empty for the default namespace, and <code>primitives</code>, their number. That number may be
     * inexact while slots move.
     *
     * <p>Throws <code>PermissionDeniedException</code> without the right to read everything, and
     * <code>ProtocolException</code> if a node runs a release that cannot list namespaces.
     *
     * @param options <code>timeout</code>
     */
    public Cursor<Namespace> namespaces(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.ClientService/Namespaces", Request.Mode.READ, options),
            in -> in.one(1, Wire.ofNamespace()));
    }

    /**
     * Deletes all primitives of a namespace, each as by its <code>delete()</code>, and returns how many
     * it deleted. The default namespace is <code>""</code>. The namespace's quotas and access rights are
     * kept.
     *
     * <p>The deletion is not atomic. If the call is cancelled or fails, call it again to delete the rest.
     * Primitives that programs create meanwhile may stay, and so do those that the user may not read.
     *
     * <p>Throws <code>PermissionDeniedException</code> at the first primitive for which the user lacks
     * the right <code>admin</code>.
     *
     * <p>Deleting a held primitive, here or by its <code>delete()</code>, notifies its holders within
     * half a second. A holder gives up its hold when it releases its grant, and at the latest when its
     * lease has no time left. If the deleting caller has acquired the primitive itself, the deletion
     * releases that hold, even if the caller has passed the grant on. Waiting calls keep waiting, but
     * their order may change. They create the primitive again with its initial settings, so it loses the
     * effect of <code>configure</code>.
     *
     * <p>Until the holders of a lock, semaphore or election have released it, <code>tryAcquire</code>
     * returns nothing, <code>configure</code> fails with <code>OverloadedException</code>, and calls with
     * other settings or of another type wait. Until the holders of a map or group have released their
     * holds, no key can be locked, no member can join, and writes to a partitioned map may wait. The name
     * of a work queue, barrier or key space is free at once.
     *
     * <p>A client gets deletion notices for at most 16,384 primitives that it holds, and for at most 256
     * co-located primitives. Beyond these limits it gets no notice, and keeps its hold until it releases
     * the grant.
     *
     * @param options <code>timeout</code>
     */
    public long deleteNamespace(String namespace, Option... options) {
        return step().deleteNamespace(namespace, options).call();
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
         * Waits until a node is connected.
         *
         * <p>Throws <code>UnavailableException</code> as soon as every known address has refused, with the
         * reason for each: connection refused, unknown host name, or another protocol. Addresses that do not
         * answer are tried until the caller's timeout.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> reach(Option... options) {
            return step().reach(options).start();
        }

        /**
         * Whether a primitive of this name exists, whatever its type. A primitive that is being deleted still
         * exists until the deletion is complete.
         *
         * @param options <code>namespace</code> (String), <code>timeout</code>
         */
        public CompletableFuture<Boolean> exists(String name, Option... options) {
            return step().exists(name, options).start();
        }

        /**
         * Deletes all primitives of a namespace, each as by its <code>delete()</code>, and returns how many
         * it deleted. The default namespace is <code>""</code>. The namespace's quotas and access rights are
         * kept.
         *
         * <p>The deletion is not atomic. If the call is cancelled or fails, call it again to delete the rest.
         * Primitives that programs create meanwhile may stay, and so do those that the user may not read.
         *
         * <p>Throws <code>PermissionDeniedException</code> at the first primitive for which the user lacks
         * the right <code>admin</code>.
         *
         * <p>Deleting a held primitive, here or by its <code>delete()</code>, notifies its holders within
         * half a second. A holder gives up its hold when it releases its grant, and at the latest when its
         * lease has no time left. If the deleting caller has acquired the primitive itself, the deletion
         * releases that hold, even if the caller has passed the grant on. Waiting calls keep waiting, but
         * their order may change. They create the primitive again with its initial settings, so it loses the
         * effect of <code>configure</code>.
         *
         * <p>Until the holders of a lock, semaphore or election have released it, <code>tryAcquire</code>
         * returns nothing, <code>configure</code> fails with <code>OverloadedException</code>, and calls with
         * other settings or of another type wait. Until the holders of a map or group have released their
         * holds, no key can be locked, no member can join, and writes to a partitioned map may wait. The name
         * of a work queue, barrier or key space is free at once.
         *
         * <p>A client gets deletion notices for at most 16,384 primitives that it holds, and for at most 256
         * co-located primitives. Beyond these limits it gets no notice, and keeps its hold until it releases
         * the grant.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> deleteNamespace(String namespace, Option... options) {
            return step().deleteNamespace(namespace, options).start();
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
         * Waits until a node is connected.
         *
         * <p>Throws <code>UnavailableException</code> as soon as every known address has refused, with the
         * reason for each: connection refused, unknown host name, or another protocol. Addresses that do not
         * answer are tried until the caller's timeout.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> reach(Option... options) {
            return new Request(target, "/quorate.v1.ClientService/Reach", Request.Mode.READ, options)
                .step(in -> null);
        }

        /**
         * Whether a primitive of this name exists, whatever its type. A primitive that is being deleted still
         * exists until the deletion is complete.
         *
         * @param options <code>namespace</code> (String), <code>timeout</code>
         */
        public Step<Boolean> exists(String name, Option... options) {
            return new Request(target, "/quorate.v1.ClientService/Exists", Request.Mode.READ, options)
                .put(2, Codec.STR, name, "name")
                .option(3, Codec.STR, "namespace")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Deletes all primitives of a namespace, each as by its <code>delete()</code>, and returns how many
         * it deleted. The default namespace is <code>""</code>. The namespace's quotas and access rights are
         * kept.
         *
         * <p>The deletion is not atomic. If the call is cancelled or fails, call it again to delete the rest.
         * Primitives that programs create meanwhile may stay, and so do those that the user may not read.
         *
         * <p>Throws <code>PermissionDeniedException</code> at the first primitive for which the user lacks
         * the right <code>admin</code>.
         *
         * <p>Deleting a held primitive, here or by its <code>delete()</code>, notifies its holders within
         * half a second. A holder gives up its hold when it releases its grant, and at the latest when its
         * lease has no time left. If the deleting caller has acquired the primitive itself, the deletion
         * releases that hold, even if the caller has passed the grant on. Waiting calls keep waiting, but
         * their order may change. They create the primitive again with its initial settings, so it loses the
         * effect of <code>configure</code>.
         *
         * <p>Until the holders of a lock, semaphore or election have released it, <code>tryAcquire</code>
         * returns nothing, <code>configure</code> fails with <code>OverloadedException</code>, and calls with
         * other settings or of another type wait. Until the holders of a map or group have released their
         * holds, no key can be locked, no member can join, and writes to a partitioned map may wait. The name
         * of a work queue, barrier or key space is free at once.
         *
         * <p>A client gets deletion notices for at most 16,384 primitives that it holds, and for at most 256
         * co-located primitives. Beyond these limits it gets no notice, and keeps its hold until it releases
         * the grant.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> deleteNamespace(String namespace, Option... options) {
            return new Request(target, "/quorate.v1.ClientService/DeleteNamespace", Request.Mode.WRITE, options)
                .put(2, Codec.STR, namespace, "namespace")
                .step(in -> in.one(1, Codec.INT));
        }
    }
}
