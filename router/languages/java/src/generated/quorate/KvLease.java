// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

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
 */
public final class KvLease<K> {
    private final Codec<K> k;
    final Request.Target target;

    KvLease(Request.Target target, Codec<K> k) {
        this.k = k;
        this.target = target;
    }

    /**
     * Starts the time to live again. Returns false if the lease has ended. A lease without a time to live
     * needs no renewal.
     *
     * @param options <code>timeout</code>
     */
    public boolean renew(Option... options) {
        return step().renew(options).call();
    }

    /**
     * Ends the lease and waits until all its entries are removed; the same as <code>release</code>.
     * Returns false if it had ended.
     *
     * @param options <code>timeout</code>
     */
    public boolean revoke(Option... options) {
        return step().revoke(options).call();
    }

    /**
     * Returns the lease's time to live and its remaining time, or nothing if it has ended.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<LeaseInfo> info(Option... options) {
        return step().info(options).call();
    }

    /**
     * Iterates over the keys of the entries that are attached to the lease, in order.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<K> keys(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.KvLeaseService/Keys", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, k));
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
         * Starts the time to live again. Returns false if the lease has ended. A lease without a time to live
         * needs no renewal.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> renew(Option... options) {
            return step().renew(options).start();
        }

        /**
         * Ends the lease and waits until all its entries are removed; the same as <code>release</code>.
         * Returns false if it had ended.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> revoke(Option... options) {
            return step().revoke(options).start();
        }

        /**
         * Returns the lease's time to live and its remaining time, or nothing if it has ended.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<LeaseInfo>> info(Option... options) {
            return step().info(options).start();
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
         * Starts the time to live again. Returns false if the lease has ended. A lease without a time to live
         * needs no renewal.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> renew(Option... options) {
            return new Request(target, "/quorate.v1.KvLeaseService/Renew", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Ends the lease and waits until all its entries are removed; the same as <code>release</code>.
         * Returns false if it had ended.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> revoke(Option... options) {
            return new Request(target, "/quorate.v1.KvLeaseService/Revoke", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns the lease's time to live and its remaining time, or nothing if it has ended.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<LeaseInfo>> info(Option... options) {
            return new Request(target, "/quorate.v1.KvLeaseService/Info", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofLeaseInfo())));
        }
    }
}
