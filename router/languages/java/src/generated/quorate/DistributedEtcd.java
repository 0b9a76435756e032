// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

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
 */
public final class DistributedEtcd {
    final Request.Target target;

    DistributedEtcd(Request.Target target) {
        this.target = target;
    }

    /**
     * Returns the value of <code>key</code>, or nothing if there is no entry. With <code>revision</code>,
     * returns the value as it was at that revision.
     *
     * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<byte[]> get(byte[] key, Option... options) {
        return step().get(key, options).call();
    }

    /**
     * Returns the entry of <code>key</code> with its revisions and its lease, or nothing. With
     * <code>revision</code>, returns the entry as it was at that revision.
     *
     * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<EtcdEntry> entry(byte[] key, Option... options) {
        return step().entry(key, options).call();
    }

    /**
     * Sets the entry and returns its revision. With the id of a <code>lease</code>, the entry is removed
     * when that lease ends. Throws CommandRefusedException if the lease has already ended.
     *
     * @param options <code>lease</code> (Long), <code>timeout</code>
     */
    public long put(byte[] key, byte[] value, Option... options) {
        return step().put(key, value, options).call();
    }

    /**
     * Sets the entry if there is none. Returns whether it did.
     *
     * @param options <code>lease</code> (Long), <code>timeout</code>
     */
    public boolean putIfAbsent(byte[] key, byte[] value, Option... options) {
        return step().putIfAbsent(key, value, options).call();
    }

    /**
     * Sets the entry only if it was last changed at <code>revision</code>. With <code>revision=0</code>,
     * sets it only if it does not exist. Returns whether the entry was set. The entry keeps its lease,
     * unless <code>lease</code> names another.
     *
     * @param options <code>lease</code> (Long), <code>timeout</code>
     */
    public boolean replace(byte[] key, byte[] value, long revision, Option... options) {
        return step().replace(key, value, revision, options).call();
    }

    /**
     * Removes the entry, and returns whether it did. With <code>revision</code>, it does so only if the
     * entry was last changed at that revision.
     *
     * @param options <code>revision</code> (Long), <code>timeout</code>
     */
    public boolean remove(byte[] key, Option... options) {
        return step().remove(key, options).call();
    }

    /**
     * Atomically runs the steps of <code>then</code> if all <code>checks</code> hold, and the steps of
     * <code>otherwise</code> if they do not.
     *
     * <p>Steps are <code>EtcdPut</code>, <code>EtcdDelete</code>, <code>EtcdRange</code> and
     * <code>EtcdTransaction</code>. The rules are etcd's: up to 128 checks and 128 steps in each branch,
     * and no key twice among puts and deletes. Each result shows the state at its own step, even if the
     * result is very large. Throws CommandRefusedException with etcd's own text, and TooLargeException
     * for a request of more than 1.5 MiB.
     *
     * @param options <code>timeout</code>
     */
    public EtcdResult transact(Collection<? extends EtcdCheck> checks, Collection<? extends EtcdStep> then, Collection<? extends EtcdStep> otherwise, Option... options) {
        return step().transact(checks, then, otherwise, options).call();
    }

    /**
     * Iterates over the entries from <code>start</code> to before <code>end</code>, or over those whose
     * keys begin with <code>prefix</code>, in order. A bound of nothing is open. <code>limit</code> is
     * the maximum number of entries to return. <code>reverse</code> begins with the last entry.
     *
     * <p>All entries are shown as they were at one revision: <code>revision</code> if given, and
     * otherwise the revision of the first page. The entries are read in pages. If that revision is
     * compacted meanwhile, the iteration can continue for five seconds, and then fails with
     * CompactedException.
     *
     * @param options <code>start</code> (byte[]), <code>end</code> (byte[]), <code>prefix</code>
     * (byte[]), <code>revision</code> (Long), <code>limit</code> (Long), <code>reverse</code> (Boolean),
     * <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<EtcdEntry> range(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.EtcdService/Range", Request.Mode.READ, options)
            .option(2, Codec.BYTES, "start")
            .option(3, Codec.BYTES, "end")
            .option(4, Codec.BYTES, "prefix")
            .option(5, Codec.INT, "revision")
            .option(6, Codec.INT, "limit")
            .option(7, Codec.BOOL, "reverse")
            .option(8, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofEtcdEntry()));
    }

    /**
     * Counts the entries: all of them, those in a range, or those with a prefix. With
     * <code>revision</code>, counts them as they were at that revision.
     *
     * @param options <code>start</code> (byte[]), <code>end</code> (byte[]), <code>prefix</code>
     * (byte[]), <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix,
     * atomically. Returns how many there were. Throws InvalidArgumentException if the arguments are
     * missing or empty; use <code>clear</code> to remove everything.
     *
     * @param options <code>start</code> (byte[]), <code>end</code> (byte[]), <code>prefix</code>
     * (byte[]), <code>timeout</code>
     */
    public long removeRange(Option... options) {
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
     * Creates a lease and returns its id. The lease ends <code>ttl</code> seconds after the grant or the
     * last <code>renew</code>, and its entries are then removed. <code>lease</code> chooses the id.
     * Throws CommandRefusedException if that lease exists.
     *
     * @param options <code>lease</code> (Long), <code>timeout</code>
     */
    public long grant(long ttl, Option... options) {
        return step().grant(ttl, options).call();
    }

    /**
     * Restarts the lease's time to live. Returns false if the lease has ended. An outage of the cluster,
     * such as a leader change, also restarts the time to live, but then for at most five minutes.
     *
     * @param options <code>timeout</code>
     */
    public boolean renew(long lease, Option... options) {
        return step().renew(lease, options).call();
    }

    /**
     * Ends the lease and waits until all its entries are removed. Up to 245 entries are removed at one
     * revision; more take several revisions. Returns false if the lease had already ended.
     *
     * @param options <code>timeout</code>
     */
    public boolean revoke(long lease, Option... options) {
        return step().revoke(lease, options).call();
    }

    /**
     * Returns the lease's time to live and its remaining time, or nothing if it has ended.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<EtcdLease> lease(long lease, Option... options) {
        return step().lease(lease, options).call();
    }

    /**
     * Returns the ids of all leases.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public List<Long> leases(Option... options) {
        return step().leases(options).call();
    }

    /**
     * Returns the keys of the entries that are attached to the lease, in order.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public List<byte[]> leaseKeys(long lease, Option... options) {
        return step().leaseKeys(lease, options).call();
    }

    /**
     * Discards the history before <code>revision</code>. Earlier revisions can no longer be read, and no
     * watch can begin there. Throws CommandRefusedException if <code>revision</code> is in the future.
     * Throws CompactedException if the history is already compacted to this revision or beyond.
     *
     * @param options <code>timeout</code>
     */
    public void compact(long revision, Option... options) {
        step().compact(revision, options).call();
    }

    /**
     * Returns which revisions can be read.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public EtcdHistory history(Option... options) {
        return step().history(options).call();
    }

    /**
     * Watches the changes from now on.
     *
     * <p>With <code>revision</code>, the watch begins after that revision, for example after the revision
     * of your last read. 0 begins with the first change. Throws CompactedException if the history begins
     * later. <code>key</code> or <code>prefix</code> limit the events, and <code>previous</code> adds the
     * entries as they were before. <code>position</code> continues another watch.
     *
     * <p>Events are <code>put</code> and <code>removed</code>. The value is an <code>EtcdEntry</code>, or
     * nothing for a removal. The end of a lease also counts as a removal.
     *
     * @param options <code>key</code> (byte[]), <code>prefix</code> (byte[]), <code>revision</code>
     * (Long), <code>previous</code> (Boolean), <code>progress</code> (Boolean), <code>position</code>
     * (String), <code>timeout</code>
     */
    public Watch<EtcdEvent> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.EtcdService/Watch", Request.Mode.READ, options)
            .option(2, Codec.BYTES, "key")
            .option(3, Codec.BYTES, "prefix")
            .option(4, Codec.INT, "revision")
            .option(5, Codec.BOOL, "previous")
            .option(6, Codec.BOOL, "progress")
            .option(7, Codec.STR, "position"),
            in -> in.optional(1, Wire.ofEtcdEvent()), 2, 7, 7, 4);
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
         * returns the value as it was at that revision.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<byte[]>> get(byte[] key, Option... options) {
            return step().get(key, options).start();
        }

        /**
         * Returns the entry of <code>key</code> with its revisions and its lease, or nothing. With
         * <code>revision</code>, returns the entry as it was at that revision.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<EtcdEntry>> entry(byte[] key, Option... options) {
            return step().entry(key, options).start();
        }

        /**
         * Sets the entry and returns its revision. With the id of a <code>lease</code>, the entry is removed
         * when that lease ends. Throws CommandRefusedException if the lease has already ended.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Long> put(byte[] key, byte[] value, Option... options) {
            return step().put(key, value, options).start();
        }

        /**
         * Sets the entry if there is none. Returns whether it did.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Boolean> putIfAbsent(byte[] key, byte[] value, Option... options) {
            return step().putIfAbsent(key, value, options).start();
        }

        /**
         * Sets the entry only if it was last changed at <code>revision</code>. With <code>revision=0</code>,
         * sets it only if it does not exist. Returns whether the entry was set. The entry keeps its lease,
         * unless <code>lease</code> names another.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Boolean> replace(byte[] key, byte[] value, long revision, Option... options) {
            return step().replace(key, value, revision, options).start();
        }

        /**
         * Removes the entry, and returns whether it did. With <code>revision</code>, it does so only if the
         * entry was last changed at that revision.
         *
         * @param options <code>revision</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Boolean> remove(byte[] key, Option... options) {
            return step().remove(key, options).start();
        }

        /**
         * Atomically runs the steps of <code>then</code> if all <code>checks</code> hold, and the steps of
         * <code>otherwise</code> if they do not.
         *
         * <p>Steps are <code>EtcdPut</code>, <code>EtcdDelete</code>, <code>EtcdRange</code> and
         * <code>EtcdTransaction</code>. The rules are etcd's: up to 128 checks and 128 steps in each branch,
         * and no key twice among puts and deletes. Each result shows the state at its own step, even if the
         * result is very large. Throws CommandRefusedException with etcd's own text, and TooLargeException
         * for a request of more than 1.5 MiB.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<EtcdResult> transact(Collection<? extends EtcdCheck> checks, Collection<? extends EtcdStep> then, Collection<? extends EtcdStep> otherwise, Option... options) {
            return step().transact(checks, then, otherwise, options).start();
        }

        /**
         * Counts the entries: all of them, those in a range, or those with a prefix. With
         * <code>revision</code>, counts them as they were at that revision.
         *
         * @param options <code>start</code> (byte[]), <code>end</code> (byte[]), <code>prefix</code>
         * (byte[]), <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix,
         * atomically. Returns how many there were. Throws InvalidArgumentException if the arguments are
         * missing or empty; use <code>clear</code> to remove everything.
         *
         * @param options <code>start</code> (byte[]), <code>end</code> (byte[]), <code>prefix</code>
         * (byte[]), <code>timeout</code>
         */
        public CompletableFuture<Long> removeRange(Option... options) {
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
         * Creates a lease and returns its id. The lease ends <code>ttl</code> seconds after the grant or the
         * last <code>renew</code>, and its entries are then removed. <code>lease</code> chooses the id.
         * Throws CommandRefusedException if that lease exists.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Long> grant(long ttl, Option... options) {
            return step().grant(ttl, options).start();
        }

        /**
         * Restarts the lease's time to live. Returns false if the lease has ended. An outage of the cluster,
         * such as a leader change, also restarts the time to live, but then for at most five minutes.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> renew(long lease, Option... options) {
            return step().renew(lease, options).start();
        }

        /**
         * Ends the lease and waits until all its entries are removed. Up to 245 entries are removed at one
         * revision; more take several revisions. Returns false if the lease had already ended.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> revoke(long lease, Option... options) {
            return step().revoke(lease, options).start();
        }

        /**
         * Returns the lease's time to live and its remaining time, or nothing if it has ended.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<EtcdLease>> lease(long lease, Option... options) {
            return step().lease(lease, options).start();
        }

        /**
         * Returns the ids of all leases.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<List<Long>> leases(Option... options) {
            return step().leases(options).start();
        }

        /**
         * Returns the keys of the entries that are attached to the lease, in order.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<List<byte[]>> leaseKeys(long lease, Option... options) {
            return step().leaseKeys(lease, options).start();
        }

        /**
         * Discards the history before <code>revision</code>. Earlier revisions can no longer be read, and no
         * watch can begin there. Throws CommandRefusedException if <code>revision</code> is in the future.
         * Throws CompactedException if the history is already compacted to this revision or beyond.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> compact(long revision, Option... options) {
            return step().compact(revision, options).start();
        }

        /**
         * Returns which revisions can be read.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<EtcdHistory> history(Option... options) {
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
         * returns the value as it was at that revision.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<byte[]>> get(byte[] key, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Get", Request.Mode.READ, options)
                .put(2, Codec.BYTES, key, "key")
                .option(3, Codec.INT, "revision")
                .option(4, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.BYTES)));
        }

        /**
         * Returns the entry of <code>key</code> with its revisions and its lease, or nothing. With
         * <code>revision</code>, returns the entry as it was at that revision.
         *
         * @param options <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<EtcdEntry>> entry(byte[] key, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Entry", Request.Mode.READ, options)
                .put(2, Codec.BYTES, key, "key")
                .option(3, Codec.INT, "revision")
                .option(4, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofEtcdEntry())));
        }

        /**
         * Sets the entry and returns its revision. With the id of a <code>lease</code>, the entry is removed
         * when that lease ends. Throws CommandRefusedException if the lease has already ended.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public Step<Long> put(byte[] key, byte[] value, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Put", Request.Mode.WRITE, options)
                .put(2, Codec.BYTES, key, "key")
                .put(3, Codec.BYTES, value, "value")
                .option(4, Codec.INT, "lease")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Sets the entry if there is none. Returns whether it did.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public Step<Boolean> putIfAbsent(byte[] key, byte[] value, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/PutIfAbsent", Request.Mode.WRITE, options)
                .put(2, Codec.BYTES, key, "key")
                .put(3, Codec.BYTES, value, "value")
                .option(4, Codec.INT, "lease")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the entry only if it was last changed at <code>revision</code>. With <code>revision=0</code>,
         * sets it only if it does not exist. Returns whether the entry was set. The entry keeps its lease,
         * unless <code>lease</code> names another.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public Step<Boolean> replace(byte[] key, byte[] value, long revision, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Replace", Request.Mode.WRITE, options)
                .put(2, Codec.BYTES, key, "key")
                .put(3, Codec.BYTES, value, "value")
                .put(4, Codec.INT, revision, "revision")
                .option(5, Codec.INT, "lease")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes the entry, and returns whether it did. With <code>revision</code>, it does so only if the
         * entry was last changed at that revision.
         *
         * @param options <code>revision</code> (Long), <code>timeout</code>
         */
        public Step<Boolean> remove(byte[] key, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Remove", Request.Mode.WRITE, options)
                .put(2, Codec.BYTES, key, "key")
                .option(3, Codec.INT, "revision")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Atomically runs the steps of <code>then</code> if all <code>checks</code> hold, and the steps of
         * <code>otherwise</code> if they do not.
         *
         * <p>Steps are <code>EtcdPut</code>, <code>EtcdDelete</code>, <code>EtcdRange</code> and
         * <code>EtcdTransaction</code>. The rules are etcd's: up to 128 checks and 128 steps in each branch,
         * and no key twice among puts and deletes. Each result shows the state at its own step, even if the
         * result is very large. Throws CommandRefusedException with etcd's own text, and TooLargeException
         * for a request of more than 1.5 MiB.
         *
         * @param options <code>timeout</code>
         */
        public Step<EtcdResult> transact(Collection<? extends EtcdCheck> checks, Collection<? extends EtcdStep> then, Collection<? extends EtcdStep> otherwise, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Transact", Request.Mode.WRITE, options)
                .putAll(2, Wire.ofEtcdCheck(), checks)
                .putAll(3, Wire.ofEtcdStep(), then)
                .putAll(4, Wire.ofEtcdStep(), otherwise)
                .step(in -> in.one(1, Wire.ofEtcdResult()));
        }

        /**
         * Counts the entries: all of them, those in a range, or those with a prefix. With
         * <code>revision</code>, counts them as they were at that revision.
         *
         * @param options <code>start</code> (byte[]), <code>end</code> (byte[]), <code>prefix</code>
         * (byte[]), <code>revision</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Size", Request.Mode.READ, options)
                .option(2, Codec.BYTES, "start")
                .option(3, Codec.BYTES, "end")
                .option(4, Codec.BYTES, "prefix")
                .option(5, Codec.INT, "revision")
                .option(6, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes the entries from <code>start</code> to before <code>end</code>, or those with a prefix,
         * atomically. Returns how many there were. Throws InvalidArgumentException if the arguments are
         * missing or empty; use <code>clear</code> to remove everything.
         *
         * @param options <code>start</code> (byte[]), <code>end</code> (byte[]), <code>prefix</code>
         * (byte[]), <code>timeout</code>
         */
        public Step<Long> removeRange(Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/RemoveRange", Request.Mode.WRITE, options)
                .option(2, Codec.BYTES, "start")
                .option(3, Codec.BYTES, "end")
                .option(4, Codec.BYTES, "prefix")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes all entries atomically. Earlier revisions can still be read.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Creates a lease and returns its id. The lease ends <code>ttl</code> seconds after the grant or the
         * last <code>renew</code>, and its entries are then removed. <code>lease</code> chooses the id.
         * Throws CommandRefusedException if that lease exists.
         *
         * @param options <code>lease</code> (Long), <code>timeout</code>
         */
        public Step<Long> grant(long ttl, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Grant", Request.Mode.WRITE, options)
                .put(2, Codec.INT, ttl, "ttl")
                .option(3, Codec.INT, "lease")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Restarts the lease's time to live. Returns false if the lease has ended. An outage of the cluster,
         * such as a leader change, also restarts the time to live, but then for at most five minutes.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> renew(long lease, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Renew", Request.Mode.WRITE, options)
                .put(2, Codec.INT, lease, "lease")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Ends the lease and waits until all its entries are removed. Up to 245 entries are removed at one
         * revision; more take several revisions. Returns false if the lease had already ended.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> revoke(long lease, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Revoke", Request.Mode.WRITE, options)
                .put(2, Codec.INT, lease, "lease")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns the lease's time to live and its remaining time, or nothing if it has ended.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<EtcdLease>> lease(long lease, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Lease", Request.Mode.READ, options)
                .put(2, Codec.INT, lease, "lease")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofEtcdLease())));
        }

        /**
         * Returns the ids of all leases.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<List<Long>> leases(Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Leases", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.list(1, Codec.INT));
        }

        /**
         * Returns the keys of the entries that are attached to the lease, in order.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<List<byte[]>> leaseKeys(long lease, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/LeaseKeys", Request.Mode.READ, options)
                .put(2, Codec.INT, lease, "lease")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.list(1, Codec.BYTES));
        }

        /**
         * Discards the history before <code>revision</code>. Earlier revisions can no longer be read, and no
         * watch can begin there. Throws CommandRefusedException if <code>revision</code> is in the future.
         * Throws CompactedException if the history is already compacted to this revision or beyond.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> compact(long revision, Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Compact", Request.Mode.WRITE, options)
                .put(2, Codec.INT, revision, "revision")
                .step(in -> null);
        }

        /**
         * Returns which revisions can be read.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<EtcdHistory> history(Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/History", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Wire.ofEtcdHistory()));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.EtcdService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.EtcdService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
