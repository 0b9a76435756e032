// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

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
 */
public final class DistributedGroup<K, V> {
    private final Codec<K> k;
    private final Codec<V> v;
    final Request.Target target;

    DistributedGroup(Request.Target target, Codec<K> k, Codec<V> v) {
        this.k = k;
        this.v = v;
        this.target = target;
    }

    /**
     * Joins the group and returns the membership, which is held until it is released or its lease is
     * lost.
     *
     * <p><code>id</code> names the member, and <code>metadata</code> is a value of at most 64 KiB that
     * all clients see. If another client is the member <code>id</code>, the call waits until that client
     * leaves. So a program that was killed can be restarted with its id at once, and joins when its
     * previous session has ended.
     *
     * <p><code>grace</code>: if the lease is lost, the member stays in the group for this many seconds,
     * marked as lost. If it joins again meanwhile, it gets the messages that wait for it. Without
     * <code>grace</code> it leaves at once.
     *
     * <p>If the call is cancelled, its member is removed within a second. While a quota is reached or a
     * disk is full, only a lost member can join, and its metadata must not grow.
     *
     * @param options <code>metadata</code> (V), <code>grace</code> (Duration), <code>timeout</code>
     */
    public Membership<K, V> join(K id, Option... options) {
        return step().join(id, options).call();
    }

    /**
     * Like <code>join</code>, but returns nothing if another client is the member <code>id</code>.
     *
     * @param options <code>metadata</code> (V), <code>grace</code> (Duration), <code>timeout</code>
     */
    public Optional<Membership<K, V>> tryJoin(K id, Option... options) {
        return step().tryJoin(id, options).call();
    }

    /**
     * Returns a member, or nothing if there is none with that id.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Member<K, V>> member(K id, Option... options) {
        return step().member(id, options).call();
    }

    /**
     * Iterates over the members by id. Each page of up to 1,000 members and 256 KiB is read atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Member<K, V>> members(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.GroupService/Members", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofMember(k, v)));
    }

    /**
     * Removes a lost member before its grace period ends. Returns false if the member is not lost, or if
     * there is no such member.
     *
     * @param options <code>timeout</code>
     */
    public boolean forget(K id, Option... options) {
        return step().forget(id, options).call();
    }

    /**
     * Sends a message of at most 64 KiB to a member, and waits until the member acknowledges it. Returns
     * nothing if there is no such member, or if it leaves before acknowledging.
     *
     * <p>A member receives its messages from <code>receive</code> in the order in which they were sent.
     * If this call is cancelled or the sender's lease is lost, the message is dropped, unless the member
     * has already received it.
     *
     * @param options <code>timeout</code>
     */
    public Optional<Reply<K, V>> send(K id, V value, Option... options) {
        return step().send(id, value, options).call();
    }

    /**
     * Sends a message to any one member, and waits until a member acknowledges it. The message goes to
     * the member that has waited longest. If that member leaves without acknowledging, it goes to another
     * member. If the group has no members, the call waits for one.
     *
     * @param options <code>timeout</code>
     */
    public Reply<K, V> sendAny(V value, Option... options) {
        return step().sendAny(value, options).call();
    }

    /**
     * Sends a message to every member that is not lost, and waits until each has acknowledged it or left.
     * Returns the replies. Each member gets a separate message, and 200 messages are sent at a time. So
     * two concurrent calls may reach the members in different orders.
     *
     * @param options <code>timeout</code>
     */
    public List<Reply<K, V>> sendAll(V value, Option... options) {
        return step().sendAll(value, options).call();
    }

    /**
     * Watches the changes from now on. An event's key is the member's id, and its value the
     * <code>Member</code>. The kinds are <code>joined</code>, <code>updated</code> (the member has new
     * metadata), <code>lost</code> (its session ended and its grace period began) and <code>left</code>.
     * The options are those of <code>watch</code>.
     *
     * @param options <code>position</code> (String), <code>initial</code> (Boolean),
     * <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<GroupEvent<K, V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.GroupService/Watch", Request.Mode.READ, options)
            .option(2, Codec.STR, "position")
            .option(3, Codec.BOOL, "initial")
            .option(4, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofGroupEvent(k, v)), 2, 2, 2, 3);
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
         * Joins the group and returns the membership, which is held until it is released or its lease is
         * lost.
         *
         * <p><code>id</code> names the member, and <code>metadata</code> is a value of at most 64 KiB that
         * all clients see. If another client is the member <code>id</code>, the call waits until that client
         * leaves. So a program that was killed can be restarted with its id at once, and joins when its
         * previous session has ended.
         *
         * <p><code>grace</code>: if the lease is lost, the member stays in the group for this many seconds,
         * marked as lost. If it joins again meanwhile, it gets the messages that wait for it. Without
         * <code>grace</code> it leaves at once.
         *
         * <p>If the call is cancelled, its member is removed within a second. While a quota is reached or a
         * disk is full, only a lost member can join, and its metadata must not grow.
         *
         * @param options <code>metadata</code> (V), <code>grace</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Membership<K, V>> join(K id, Option... options) {
            return step().join(id, options).start();
        }

        /**
         * Like <code>join</code>, but returns nothing if another client is the member <code>id</code>.
         *
         * @param options <code>metadata</code> (V), <code>grace</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Optional<Membership<K, V>>> tryJoin(K id, Option... options) {
            return step().tryJoin(id, options).start();
        }

        /**
         * Returns a member, or nothing if there is none with that id.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Member<K, V>>> member(K id, Option... options) {
            return step().member(id, options).start();
        }

        /**
         * Removes a lost member before its grace period ends. Returns false if the member is not lost, or if
         * there is no such member.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> forget(K id, Option... options) {
            return step().forget(id, options).start();
        }

        /**
         * Sends a message of at most 64 KiB to a member, and waits until the member acknowledges it. Returns
         * nothing if there is no such member, or if it leaves before acknowledging.
         *
         * <p>A member receives its messages from <code>receive</code> in the order in which they were sent.
         * If this call is cancelled or the sender's lease is lost, the message is dropped, unless the member
         * has already received it.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<Reply<K, V>>> send(K id, V value, Option... options) {
            return step().send(id, value, options).start();
        }

        /**
         * Sends a message to any one member, and waits until a member acknowledges it. The message goes to
         * the member that has waited longest. If that member leaves without acknowledging, it goes to another
         * member. If the group has no members, the call waits for one.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Reply<K, V>> sendAny(V value, Option... options) {
            return step().sendAny(value, options).start();
        }

        /**
         * Sends a message to every member that is not lost, and waits until each has acknowledged it or left.
         * Returns the replies. Each member gets a separate message, and 200 messages are sent at a time. So
         * two concurrent calls may reach the members in different orders.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<List<Reply<K, V>>> sendAll(V value, Option... options) {
            return step().sendAll(value, options).start();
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
         * Joins the group and returns the membership, which is held until it is released or its lease is
         * lost.
         *
         * <p><code>id</code> names the member, and <code>metadata</code> is a value of at most 64 KiB that
         * all clients see. If another client is the member <code>id</code>, the call waits until that client
         * leaves. So a program that was killed can be restarted with its id at once, and joins when its
         * previous session has ended.
         *
         * <p><code>grace</code>: if the lease is lost, the member stays in the group for this many seconds,
         * marked as lost. If it joins again meanwhile, it gets the messages that wait for it. Without
         * <code>grace</code> it leaves at once.
         *
         * <p>If the call is cancelled, its member is removed within a second. While a quota is reached or a
         * disk is full, only a lost member can join, and its metadata must not grow.
         *
         * @param options <code>metadata</code> (V), <code>grace</code> (Duration), <code>timeout</code>
         */
        public Step<Membership<K, V>> join(K id, Option... options) {
            return new Request(target, "/quorate.v1.GroupService/Join", Request.Mode.TAKE, options)
                .put(2, k, id, "id")
                .option(3, v, "metadata")
                .option(4, Codec.SECONDS, "grace")
                .turn(Order.Turn.WAIT)
                .grants(5)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> in.one(1, Wire.ofMembership(k, v)));
        }

        /**
         * Like <code>join</code>, but returns nothing if another client is the member <code>id</code>.
         *
         * @param options <code>metadata</code> (V), <code>grace</code> (Duration), <code>timeout</code>
         */
        public Step<Optional<Membership<K, V>>> tryJoin(K id, Option... options) {
            return new Request(target, "/quorate.v1.GroupService/TryJoin", Request.Mode.TAKE, options)
                .put(2, k, id, "id")
                .option(3, v, "metadata")
                .option(4, Codec.SECONDS, "grace")
                .turn(Order.Turn.WRITE)
                .grants(5)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofMembership(k, v))));
        }

        /**
         * Returns a member, or nothing if there is none with that id.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Member<K, V>>> member(K id, Option... options) {
            return new Request(target, "/quorate.v1.GroupService/Member", Request.Mode.READ, options)
                .put(2, k, id, "id")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofMember(k, v))));
        }

        /**
         * Removes a lost member before its grace period ends. Returns false if the member is not lost, or if
         * there is no such member.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> forget(K id, Option... options) {
            return new Request(target, "/quorate.v1.GroupService/Forget", Request.Mode.WRITE, options)
                .put(2, k, id, "id")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sends a message of at most 64 KiB to a member, and waits until the member acknowledges it. Returns
         * nothing if there is no such member, or if it leaves before acknowledging.
         *
         * <p>A member receives its messages from <code>receive</code> in the order in which they were sent.
         * If this call is cancelled or the sender's lease is lost, the message is dropped, unless the member
         * has already received it.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<Reply<K, V>>> send(K id, V value, Option... options) {
            return new Request(target, "/quorate.v1.GroupService/Send", Request.Mode.TAKE, options)
                .put(2, k, id, "id")
                .put(3, v, value, "value")
                .turn(Order.Turn.WAIT)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofReply(k, v))));
        }

        /**
         * Sends a message to any one member, and waits until a member acknowledges it. The message goes to
         * the member that has waited longest. If that member leaves without acknowledging, it goes to another
         * member. If the group has no members, the call waits for one.
         *
         * @param options <code>timeout</code>
         */
        public Step<Reply<K, V>> sendAny(V value, Option... options) {
            return new Request(target, "/quorate.v1.GroupService/SendAny", Request.Mode.TAKE, options)
                .put(2, v, value, "value")
                .turn(Order.Turn.WAIT)
                .step(in -> in.one(1, Wire.ofReply(k, v)));
        }

        /**
         * Sends a message to every member that is not lost, and waits until each has acknowledged it or left.
         * Returns the replies. Each member gets a separate message, and 200 messages are sent at a time. So
         * two concurrent calls may reach the members in different orders.
         *
         * @param options <code>timeout</code>
         */
        public Step<List<Reply<K, V>>> sendAll(V value, Option... options) {
            return new Request(target, "/quorate.v1.GroupService/SendAll", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .turn(Order.Turn.WAIT)
                .waiting()
                .step(in -> in.list(1, Wire.ofReply(k, v)));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.GroupService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.GroupService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.GroupService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
