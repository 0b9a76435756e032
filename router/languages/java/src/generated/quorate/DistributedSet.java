// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.Collection;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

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
 */
public final class DistributedSet<K> {
    private final Codec<K> k;
    final Request.Target target;

    DistributedSet(Request.Target target, Codec<K> k) {
        this.k = k;
        this.target = target;
    }

    /**
     * Adds the element. Returns false if the set already had it. In that case only the element's time to
     * live changes: it expires <code>ttl</code> from now, or never if <code>ttl</code> is absent.
     *
     * @param options <code>ttl</code> (Duration), <code>timeout</code>
     */
    public boolean add(K element, Option... options) {
        return step().add(element, options).call();
    }

    /**
     * Removes the element. Returns false if the set did not have it.
     *
     * @param options <code>timeout</code>
     */
    public boolean remove(K element, Option... options) {
        return step().remove(element, options).call();
    }

    /**
     * Returns whether the set has the element.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public boolean contains(K element, Option... options) {
        return step().contains(element, options).call();
    }

    /**
     * Adds all elements, like <code>add</code>, and returns how many were new. The elements are sent in
     * atomic batches, each with up to 200 elements for one partition. If the call fails, some elements
     * may have been added.
     *
     * @param options <code>ttl</code> (Duration), <code>timeout</code>
     */
    public long addAll(Collection<? extends K> elements, Option... options) {
        return step().addAll(elements, options).call();
    }

    /**
     * Removes the elements, and returns how many of them were in the set. The elements are sent in
     * batches, as by <code>addAll</code>.
     *
     * @param options <code>timeout</code>
     */
    public long discardAll(Collection<? extends K> elements, Option... options) {
        return step().discardAll(elements, options).call();
    }

    /**
     * Removes every element that is not in <code>elements</code>, and returns how many it removed. The
     * work is done in atomic batches, each of which checks up to 200 elements of one partition. An
     * element that is added meanwhile may stay. If the call fails, some elements may have been removed.
     *
     * @param options <code>timeout</code>
     */
    public long retainAll(Collection<? extends K> elements, Option... options) {
        return step().retainAll(elements, options).call();
    }

    /**
     * Returns the number of elements. The partitions are counted separately, not atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Removes all elements. The partitions are cleared separately, not atomically.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Iterates over the elements, in no particular order. The elements are read in pages, and each page
     * is read atomically. A page holds up to 1,000 elements and 256 KiB from one partition. An element
     * that exists during the whole iteration is yielded exactly once. An element that is added or removed
     * meanwhile may be missing.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<K> elements(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SetService/Elements", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, k));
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
    public Watch<SetEvent<K>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.SetService/Watch", Request.Mode.READ, options)
            .option(2, k, "key")
            .option(3, k, "prefix")
            .option(4, Codec.STR, "position")
            .option(5, Codec.BOOL, "initial")
            .option(6, Codec.BOOL, "previous")
            .option(7, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofSetEvent(k)), 2, 4, 4, 5);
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
         * Adds the element. Returns false if the set already had it. In that case only the element's time to
         * live changes: it expires <code>ttl</code> from now, or never if <code>ttl</code> is absent.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Boolean> add(K element, Option... options) {
            return step().add(element, options).start();
        }

        /**
         * Removes the element. Returns false if the set did not have it.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> remove(K element, Option... options) {
            return step().remove(element, options).start();
        }

        /**
         * Returns whether the set has the element.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Boolean> contains(K element, Option... options) {
            return step().contains(element, options).start();
        }

        /**
         * Adds all elements, like <code>add</code>, and returns how many were new. The elements are sent in
         * atomic batches, each with up to 200 elements for one partition. If the call fails, some elements
         * may have been added.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Long> addAll(Collection<? extends K> elements, Option... options) {
            return step().addAll(elements, options).start();
        }

        /**
         * Removes the elements, and returns how many of them were in the set. The elements are sent in
         * batches, as by <code>addAll</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> discardAll(Collection<? extends K> elements, Option... options) {
            return step().discardAll(elements, options).start();
        }

        /**
         * Removes every element that is not in <code>elements</code>, and returns how many it removed. The
         * work is done in atomic batches, each of which checks up to 200 elements of one partition. An
         * element that is added meanwhile may stay. If the call fails, some elements may have been removed.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> retainAll(Collection<? extends K> elements, Option... options) {
            return step().retainAll(elements, options).start();
        }

        /**
         * Returns the number of elements. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Removes all elements. The partitions are cleared separately, not atomically.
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
         * Adds the element. Returns false if the set already had it. In that case only the element's time to
         * live changes: it expires <code>ttl</code> from now, or never if <code>ttl</code> is absent.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<Boolean> add(K element, Option... options) {
            return new Request(target, "/quorate.v1.SetService/Add", Request.Mode.WRITE, options)
                .put(2, k, element, "element")
                .option(3, Codec.SECONDS, "ttl")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes the element. Returns false if the set did not have it.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> remove(K element, Option... options) {
            return new Request(target, "/quorate.v1.SetService/Remove", Request.Mode.WRITE, options)
                .put(2, k, element, "element")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns whether the set has the element.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Boolean> contains(K element, Option... options) {
            return new Request(target, "/quorate.v1.SetService/Contains", Request.Mode.READ, options)
                .put(2, k, element, "element")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Adds all elements, like <code>add</code>, and returns how many were new. The elements are sent in
         * atomic batches, each with up to 200 elements for one partition. If the call fails, some elements
         * may have been added.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<Long> addAll(Collection<? extends K> elements, Option... options) {
            return new Request(target, "/quorate.v1.SetService/AddAll", Request.Mode.WRITE, options)
                .split(2, k, elements)
                .option(3, Codec.SECONDS, "ttl")
                .step(in -> in.sum(1));
        }

        /**
         * Removes the elements, and returns how many of them were in the set. The elements are sent in
         * batches, as by <code>addAll</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> discardAll(Collection<? extends K> elements, Option... options) {
            return new Request(target, "/quorate.v1.SetService/DiscardAll", Request.Mode.WRITE, options)
                .split(2, k, elements)
                .step(in -> in.sum(1));
        }

        /**
         * Removes every element that is not in <code>elements</code>, and returns how many it removed. The
         * work is done in atomic batches, each of which checks up to 200 elements of one partition. An
         * element that is added meanwhile may stay. If the call fails, some elements may have been removed.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> retainAll(Collection<? extends K> elements, Option... options) {
            return new Request(target, "/quorate.v1.SetService/RetainAll", Request.Mode.WRITE, options)
                .putAll(2, k, elements)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the number of elements. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.SetService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes all elements. The partitions are cleared separately, not atomically.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.SetService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.SetService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.SetService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.SetService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
