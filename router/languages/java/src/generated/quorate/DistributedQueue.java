// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Collection;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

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
 */
public final class DistributedQueue<V> {
    private final Codec<V> v;
    final Request.Target target;

    DistributedQueue(Request.Target target, Codec<V> v) {
        this.v = v;
        this.target = target;
    }

    /**
     * Changes the capacity for all clients. 0 means no limit. Elements beyond the new capacity stay in
     * the queue.
     *
     * <p>Handles that were opened with the new capacity, or with a previous capacity, keep working.
     *
     * @param options <code>timeout</code>
     */
    public void configure(long capacity, Option... options) {
        step().configure(capacity, options).call();
    }

    /**
     * Appends an element and returns the revision of the change. Throws <code>QueueFullException</code>
     * at capacity.
     *
     * @param options <code>timeout</code>
     */
    public long offer(V value, Option... options) {
        return step().offer(value, options).call();
    }

    /**
     * Appends the elements in order. They are sent in commands of up to 200 elements and 1 MiB. Each
     * command is atomic, and its elements are consecutive in the queue. Throws
     * <code>QueueFullException</code> if a command's elements do not fit. The error's
     * <code>offered</code> is the number of elements that earlier commands appended.
     *
     * @param options <code>timeout</code>
     */
    public void offerMany(Collection<? extends V> values, Option... options) {
        step().offerMany(values, options).call();
    }

    /**
     * Removes the first element and returns it, or nothing if there is none.
     *
     * @param options <code>timeout</code>
     */
    public Optional<V> poll(Option... options) {
        return step().poll(options).call();
    }

    /**
     * Removes the first element and returns it; waits for one if the queue is empty. Waiting callers are
     * served in the order of their calls.
     *
     * <p>The queue sets an element aside for a waiting call, and the client then fetches it. If the
     * client is dead or cut off, the element returns to its place when the session ends.
     *
     * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
     * many callers wait. A cancelled call puts back an element that was on its way. In an outage,
     * cancelling may take two seconds.
     *
     * @param options <code>timeout</code>
     */
    public V take(Option... options) {
        return step().take(options).call();
    }

    /**
     * Returns the first element without removing it, or nothing if there is none.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<V> peek(Option... options) {
        return step().peek(options).call();
    }

    /**
     * Returns the number of elements. An element that is being delivered to a caller does not count.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Removes all elements at once. An element that is being delivered to a caller is not put back, even
     * if that call is cancelled.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Iterates over the elements in their order, and leaves them in the queue. Each page of up to 1,000
     * elements and 256 KiB is read atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<V> elements(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.QueueService/Elements", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, v));
    }

    /**
     * Watches the changes from now on. A <code>put</code> event means that an element was offered, or was
     * put back after a cancelled call. <code>removed</code> means that an element was polled or taken.
     * <code>cleared</code> means that all elements were removed. An event's key is the element's index,
     * which grows along the queue. The options are those of <code>watch</code>.
     *
     * @param options <code>position</code> (String), <code>initial</code> (Boolean),
     * <code>previous</code> (Boolean), <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<QueueEvent<V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.QueueService/Watch", Request.Mode.READ, options)
            .option(2, Codec.STR, "position")
            .option(3, Codec.BOOL, "initial")
            .option(4, Codec.BOOL, "previous")
            .option(5, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofQueueEvent(v)), 2, 2, 2, 3);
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
         * Changes the capacity for all clients. 0 means no limit. Elements beyond the new capacity stay in
         * the queue.
         *
         * <p>Handles that were opened with the new capacity, or with a previous capacity, keep working.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> configure(long capacity, Option... options) {
            return step().configure(capacity, options).start();
        }

        /**
         * Appends an element and returns the revision of the change. Throws <code>QueueFullException</code>
         * at capacity.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> offer(V value, Option... options) {
            return step().offer(value, options).start();
        }

        /**
         * Appends the elements in order. They are sent in commands of up to 200 elements and 1 MiB. Each
         * command is atomic, and its elements are consecutive in the queue. Throws
         * <code>QueueFullException</code> if a command's elements do not fit. The error's
         * <code>offered</code> is the number of elements that earlier commands appended.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> offerMany(Collection<? extends V> values, Option... options) {
            return step().offerMany(values, options).start();
        }

        /**
         * Removes the first element and returns it, or nothing if there is none.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<V>> poll(Option... options) {
            return step().poll(options).start();
        }

        /**
         * Removes the first element and returns it; waits for one if the queue is empty. Waiting callers are
         * served in the order of their calls.
         *
         * <p>The queue sets an element aside for a waiting call, and the client then fetches it. If the
         * client is dead or cut off, the element returns to its place when the session ends.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many callers wait. A cancelled call puts back an element that was on its way. In an outage,
         * cancelling may take two seconds.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<V> take(Option... options) {
            return step().take(options).start();
        }

        /**
         * Returns the first element without removing it, or nothing if there is none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<V>> peek(Option... options) {
            return step().peek(options).start();
        }

        /**
         * Returns the number of elements. An element that is being delivered to a caller does not count.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Removes all elements at once. An element that is being delivered to a caller is not put back, even
         * if that call is cancelled.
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
         * Changes the capacity for all clients. 0 means no limit. Elements beyond the new capacity stay in
         * the queue.
         *
         * <p>Handles that were opened with the new capacity, or with a previous capacity, keep working.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> configure(long capacity, Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Configure", Request.Mode.WRITE, options)
                .put(2, Codec.INT, capacity, "capacity")
                .step(in -> null);
        }

        /**
         * Appends an element and returns the revision of the change. Throws <code>QueueFullException</code>
         * at capacity.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> offer(V value, Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Offer", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Appends the elements in order. They are sent in commands of up to 200 elements and 1 MiB. Each
         * command is atomic, and its elements are consecutive in the queue. Throws
         * <code>QueueFullException</code> if a command's elements do not fit. The error's
         * <code>offered</code> is the number of elements that earlier commands appended.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> offerMany(Collection<? extends V> values, Option... options) {
            return new Request(target, "/quorate.v1.QueueService/OfferMany", Request.Mode.WRITE, options)
                .split(2, v, values)
                .step(in -> null);
        }

        /**
         * Removes the first element and returns it, or nothing if there is none.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<V>> poll(Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Poll", Request.Mode.TAKE, options)
                .turn(Order.Turn.WRITE)
                .step(in -> Optional.ofNullable(in.optional(1, v)));
        }

        /**
         * Removes the first element and returns it; waits for one if the queue is empty. Waiting callers are
         * served in the order of their calls.
         *
         * <p>The queue sets an element aside for a waiting call, and the client then fetches it. If the
         * client is dead or cut off, the element returns to its place when the session ends.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many callers wait. A cancelled call puts back an element that was on its way. In an outage,
         * cancelling may take two seconds.
         *
         * @param options <code>timeout</code>
         */
        public Step<V> take(Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Take", Request.Mode.TAKE, options)
                .turn(Order.Turn.WAIT)
                .step(in -> in.one(1, v));
        }

        /**
         * Returns the first element without removing it, or nothing if there is none.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<V>> peek(Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Peek", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, v)));
        }

        /**
         * Returns the number of elements. An element that is being delivered to a caller does not count.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes all elements at once. An element that is being delivered to a caller is not put back, even
         * if that call is cancelled.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.QueueService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.QueueService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
