// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * This client's membership in one round of a barrier. It lasts from <code>enter</code> until the
 * client leaves the round or loses its lease.
 */
public final class Round extends Held {
    private final Fields fields;

    Round(Fields in) {
        super(in.session, in.one(1, Codec.INT), in.one(2, Codec.INT), in.one(4, Codec.BYTES));
        fields = in;
    }

    /**
     * The fencing token, higher than all earlier ones. Send it with each request to the guarded resource,
     * which must reject lower tokens: a client may be paused and act after its lease was lost.
     */
    public long token() {
        return fields.decode(in -> in.one(3, Codec.INT));
    }

    /**
     * Leaves the round, and waits until all other parties have left or are lost. Throws
     * SessionLostException if the lease is lost. If the call is cancelled, the client still leaves the
     * round.
     *
     * @param options <code>timeout</code>
     */
    public void leave(Option... options) {
        step().leave(options).call();
    }

    /**
     * Releases the grant and waits for the cluster. Returns false if it was already lost or released.
     *
     * <p>If the call is cancelled, the release continues in the background.
     *
     * @param options <code>timeout</code>
     */
    public boolean release(Option... options) {
        return step().release(options).bounded().call();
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
         * Leaves the round, and waits until all other parties have left or are lost. Throws
         * SessionLostException if the lease is lost. If the call is cancelled, the client still leaves the
         * round.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> leave(Option... options) {
            return step().leave(options).start();
        }

        /**
         * Releases the grant and waits for the cluster. Returns false if it was already lost or released.
         *
         * <p>If the call is cancelled, the release continues in the background.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> release(Option... options) {
            return step().release(options).bounded().start();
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
         * Leaves the round, and waits until all other parties have left or are lost. Throws
         * SessionLostException if the lease is lost. If the call is cancelled, the client still leaves the
         * round.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> leave(Option... options) {
            return new Request(target, "/quorate.v1.RoundService/Leave", Request.Mode.WRITE, options)
                .ends(List.of(Round.this))
                .step(in -> null);
        }

        /**
         * Releases the grant and waits for the cluster. Returns false if it was already lost or released.
         *
         * <p>If the call is cancelled, the release continues in the background.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> release(Option... options) {
            return new Request(target, "/quorate.v1.RoundService/Release", Request.Mode.WRITE, options)
                .repeats(Request.Repeat.ALWAYS_TRUE)
                .ends(List.of(Round.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }
    }
}
