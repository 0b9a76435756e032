// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.Collection;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A set whose elements are sorted. Ints come first, then bytes, then strs. Strs are sorted by code
 * point. A sorted set has all methods of <code>DistributedSet</code>. It can also find an element's
 * neighbours, a range of elements, and the first and last elements.
 *
 * <p>Like a sorted map, it has one partition by default, so that each call sees and changes one
 * consistent state. With <code>partitions</code> (1 to 1,024), given when the set is created,
 * elements are spread over many groups; see <code>DistributedSortedMap</code>.
 */
public final class DistributedSortedSet<K> {
    private final Codec<K> k;
    final Request.Target target;

    DistributedSortedSet(Request.Target target, Codec<K> k) {
        this.k = k;
        this.target = target;
    }

    /**
     * Returns the first element, or nothing if the set is empty.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<K> first(Option... options) {
        return step().first(options).call();
    }

    /**
     * Returns the last element, or nothing if the set is empty.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<K> last(Option... options) {
        return step().last(options).call();
    }

    /**
     * Returns the greatest element that is at most <code>element</code>, or nothing if there is none.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<K> floor(K element, Option... options) {
        return step().floor(element, options).call();
    }

    /**
     * Returns the smallest element that is at least <code>element</code>, or nothing if there is none.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<K> ceiling(K element, Option... options) {
        return step().ceiling(element, options).call();
    }

    /**
     * Returns the last element before <code>element</code>, or nothing.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<K> lower(K element, Option... options) {
        return step().lower(element, options).call();
    }

    /**
     * Returns the first element after <code>element</code>, or nothing.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<K> higher(K element, Option... options) {
        return step().higher(element, options).call();
    }

    /**
     * Removes the first element and returns it, or nothing if the set is empty. A call that is cancelled,
     * or fails without an outcome, may have removed the element. With several partitions, the call is not
     * atomic: another client may add a smaller element while it runs.
     *
     * @param options <code>timeout</code>
     */
    public Optional<K> popFirst(Option... options) {
        return step().popFirst(options).call();
    }

    /**
     * Removes the last element and returns it; see <code>popFirst</code>.
     *
     * @param options <code>timeout</code>
     */
    public Optional<K> popLast(Option... options) {
        return step().popLast(options).call();
    }

    /**
     * Adds a new element and returns it. The element is <code>prefix</code> followed by a 16-digit
     * number. Numbers only grow and are never reused; see <code>append</code>.
     *
     * @param options <code>ttl</code> (Duration), <code>timeout</code>
     */
    public K append(K prefix, Option... options) {
        return step().append(prefix, options).call();
    }

    /**
     * Iterates over the elements from <code>start</code> to before <code>end</code>, in order. A bound of
     * nothing leaves that side open. <code>limit</code> is the maximum number of elements to return.
     * <code>reverse</code> iterates from the last element backwards.
     *
     * <p>Elements are read in pages of up to 1,000, and each page is read atomically. <code>pages</code>
     * yields the pages with their positions. An element that exists during the whole iteration is yielded
     * exactly once. Throws DeletedException if the set is deleted meanwhile.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>limit</code> (Long),
     * <code>reverse</code> (Boolean), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<K> range(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedSetService/Range", Request.Mode.READ, options)
            .option(2, k, "start")
            .option(3, k, "end")
            .option(4, Codec.INT, "limit")
            .option(5, Codec.BOOL, "reverse")
            .option(6, Wire.ofReadLevel(), "read"),
            in -> in.one(1, k));
    }

    /**
     * Iterates like <code>range</code> over the elements that begin with <code>prefix</code>. Only
     * elements of the same type as <code>prefix</code>, str or bytes, match.
     *
     * @param options <code>limit</code> (Long), <code>reverse</code> (Boolean), <code>read</code>
     * (ReadLevel), <code>timeout</code>
     */
    public Cursor<K> prefix(K prefix, Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedSetService/Prefix", Request.Mode.READ, options)
            .put(2, k, prefix, "prefix")
            .option(3, Codec.INT, "limit")
            .option(4, Codec.BOOL, "reverse")
            .option(5, Wire.ofReadLevel(), "read"),
            in -> in.one(1, k));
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
    public Cursor<KeyPage<K>> pages(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedSetService/Pages", Request.Mode.READ, options)
            .option(2, k, "start")
            .option(3, k, "end")
            .option(4, k, "prefix")
            .option(5, Codec.INT, "limit")
            .option(6, Codec.BOOL, "reverse")
            .option(7, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofKeyPage(k)));
    }

    /**
     * Iterates over all elements in order; see <code>range</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<K> elements(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.SortedSetService/Elements", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, k));
    }

    /**
     * Returns the number of elements in a range, or with a prefix. The call reads all those elements, in
     * pages as <code>range</code> does. To count all elements without reading them, use
     * <code>size</code>.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
     * <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long count(Option... options) {
        return step().count(options).call();
    }

    /**
     * Removes the elements from <code>start</code> to before <code>end</code>, or those with a prefix.
     * Returns how many it removed. Throws InvalidArgumentException if no argument is given; use
     * <code>clear</code> to remove everything.
     *
     * <p>Up to 200 elements of a partition disappear atomically, and a larger range is removed in
     * batches. An element that is added meanwhile may stay. If the call fails or is cancelled, some
     * elements may have been removed.
     *
     * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
     * <code>timeout</code>
     */
    public long removeRange(Option... options) {
        return step().removeRange(options).call();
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
    public Watch<SortedSetEvent<K>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.SortedSetService/Watch", Request.Mode.READ, options)
            .option(2, k, "key")
            .option(3, k, "prefix")
            .option(4, Codec.STR, "position")
            .option(5, Codec.BOOL, "initial")
            .option(6, Codec.BOOL, "previous")
            .option(7, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofSortedSetEvent(k)), 2, 4, 4, 5);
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
         * Returns the first element, or nothing if the set is empty.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<K>> first(Option... options) {
            return step().first(options).start();
        }

        /**
         * Returns the last element, or nothing if the set is empty.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<K>> last(Option... options) {
            return step().last(options).start();
        }

        /**
         * Returns the greatest element that is at most <code>element</code>, or nothing if there is none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<K>> floor(K element, Option... options) {
            return step().floor(element, options).start();
        }

        /**
         * Returns the smallest element that is at least <code>element</code>, or nothing if there is none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<K>> ceiling(K element, Option... options) {
            return step().ceiling(element, options).start();
        }

        /**
         * Returns the last element before <code>element</code>, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<K>> lower(K element, Option... options) {
            return step().lower(element, options).start();
        }

        /**
         * Returns the first element after <code>element</code>, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<K>> higher(K element, Option... options) {
            return step().higher(element, options).start();
        }

        /**
         * Removes the first element and returns it, or nothing if the set is empty. A call that is cancelled,
         * or fails without an outcome, may have removed the element. With several partitions, the call is not
         * atomic: another client may add a smaller element while it runs.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<K>> popFirst(Option... options) {
            return step().popFirst(options).start();
        }

        /**
         * Removes the last element and returns it; see <code>popFirst</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<K>> popLast(Option... options) {
            return step().popLast(options).start();
        }

        /**
         * Adds a new element and returns it. The element is <code>prefix</code> followed by a 16-digit
         * number. Numbers only grow and are never reused; see <code>append</code>.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<K> append(K prefix, Option... options) {
            return step().append(prefix, options).start();
        }

        /**
         * Returns the number of elements in a range, or with a prefix. The call reads all those elements, in
         * pages as <code>range</code> does. To count all elements without reading them, use
         * <code>size</code>.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> count(Option... options) {
            return step().count(options).start();
        }

        /**
         * Removes the elements from <code>start</code> to before <code>end</code>, or those with a prefix.
         * Returns how many it removed. Throws InvalidArgumentException if no argument is given; use
         * <code>clear</code> to remove everything.
         *
         * <p>Up to 200 elements of a partition disappear atomically, and a larger range is removed in
         * batches. An element that is added meanwhile may stay. If the call fails or is cancelled, some
         * elements may have been removed.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>timeout</code>
         */
        public CompletableFuture<Long> removeRange(Option... options) {
            return step().removeRange(options).start();
        }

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
         * Returns the first element, or nothing if the set is empty.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<K>> first(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/First", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, k)));
        }

        /**
         * Returns the last element, or nothing if the set is empty.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<K>> last(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Last", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, k)));
        }

        /**
         * Returns the greatest element that is at most <code>element</code>, or nothing if there is none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<K>> floor(K element, Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Floor", Request.Mode.READ, options)
                .put(2, k, element, "element")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .ofAllKeys()
                .step(in -> Optional.ofNullable(in.optional(1, k)));
        }

        /**
         * Returns the smallest element that is at least <code>element</code>, or nothing if there is none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<K>> ceiling(K element, Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Ceiling", Request.Mode.READ, options)
                .put(2, k, element, "element")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .ofAllKeys()
                .step(in -> Optional.ofNullable(in.optional(1, k)));
        }

        /**
         * Returns the last element before <code>element</code>, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<K>> lower(K element, Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Lower", Request.Mode.READ, options)
                .put(2, k, element, "element")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .ofAllKeys()
                .step(in -> Optional.ofNullable(in.optional(1, k)));
        }

        /**
         * Returns the first element after <code>element</code>, or nothing.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<K>> higher(K element, Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Higher", Request.Mode.READ, options)
                .put(2, k, element, "element")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .ofAllKeys()
                .step(in -> Optional.ofNullable(in.optional(1, k)));
        }

        /**
         * Removes the first element and returns it, or nothing if the set is empty. A call that is cancelled,
         * or fails without an outcome, may have removed the element. With several partitions, the call is not
         * atomic: another client may add a smaller element while it runs.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<K>> popFirst(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/PopFirst", Request.Mode.WRITE, options)
                .step(in -> Optional.ofNullable(in.optional(1, k)));
        }

        /**
         * Removes the last element and returns it; see <code>popFirst</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<K>> popLast(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/PopLast", Request.Mode.WRITE, options)
                .step(in -> Optional.ofNullable(in.optional(1, k)));
        }

        /**
         * Adds a new element and returns it. The element is <code>prefix</code> followed by a 16-digit
         * number. Numbers only grow and are never reused; see <code>append</code>.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<K> append(K prefix, Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Append", Request.Mode.WRITE, options)
                .put(2, k, prefix, "prefix")
                .option(3, Codec.SECONDS, "ttl")
                .step(in -> in.one(1, k));
        }

        /**
         * Returns the number of elements in a range, or with a prefix. The call reads all those elements, in
         * pages as <code>range</code> does. To count all elements without reading them, use
         * <code>size</code>.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> count(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Count", Request.Mode.READ, options)
                .option(2, k, "start")
                .option(3, k, "end")
                .option(4, k, "prefix")
                .option(5, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes the elements from <code>start</code> to before <code>end</code>, or those with a prefix.
         * Returns how many it removed. Throws InvalidArgumentException if no argument is given; use
         * <code>clear</code> to remove everything.
         *
         * <p>Up to 200 elements of a partition disappear atomically, and a larger range is removed in
         * batches. An element that is added meanwhile may stay. If the call fails or is cancelled, some
         * elements may have been removed.
         *
         * @param options <code>start</code> (K), <code>end</code> (K), <code>prefix</code> (K),
         * <code>timeout</code>
         */
        public Step<Long> removeRange(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/RemoveRange", Request.Mode.WRITE, options)
                .option(2, k, "start")
                .option(3, k, "end")
                .option(4, k, "prefix")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds the element. Returns false if the set already had it. In that case only the element's time to
         * live changes: it expires <code>ttl</code> from now, or never if <code>ttl</code> is absent.
         *
         * @param options <code>ttl</code> (Duration), <code>timeout</code>
         */
        public Step<Boolean> add(K element, Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Add", Request.Mode.WRITE, options)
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
            return new Request(target, "/quorate.v1.SortedSetService/Remove", Request.Mode.WRITE, options)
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
            return new Request(target, "/quorate.v1.SortedSetService/Contains", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.SortedSetService/AddAll", Request.Mode.WRITE, options)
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
            return new Request(target, "/quorate.v1.SortedSetService/DiscardAll", Request.Mode.WRITE, options)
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
            return new Request(target, "/quorate.v1.SortedSetService/RetainAll", Request.Mode.WRITE, options)
                .putAll(2, k, elements)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the number of elements. The partitions are counted separately, not atomically.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Size", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.SortedSetService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.SortedSetService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.SortedSetService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
