// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * This client's term as the leader. It lasts until the client resigns, loses its lease or is deposed.
 *
 * <p>A deposed leader's term counts as lost. The next candidate leads once this leader has released
 * the term, or when the time that <code>remaining()</code> last promised is over.
 */
public final class Term extends Held {
    private final Fields fields;

    Term(Fields in) {
        super(in.session, in.one(1, Codec.INT), in.one(2, Codec.INT), in.one(5, Codec.BYTES));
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
     * The id of the candidacy; see <code>Candidate</code>.
     */
    public long id() {
        return fields.decode(in -> in.one(4, Codec.INT));
    }

    /**
     * Ends the leadership; the same as <code>release</code>.
     *
     * @param options <code>timeout</code>
     */
    public boolean resign(Option... options) {
        return step().resign(options).bounded().call();
    }

    /**
     * Asks the cluster whether the grant is still held. Returns false if it is lost or released.
     *
     * <p>Use this method as a step of a transaction. The other steps then take effect only while the
     * grant is held, however long the program was paused. A separate check before a write is not safe,
     * because the grant may be lost in between.
     *
     * @param options <code>timeout</code>
     */
    public boolean check(Option... options) {
        return step().check(options).call();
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
         * Ends the leadership; the same as <code>release</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> resign(Option... options) {
            return step().resign(options).bounded().start();
        }

        /**
         * Asks the cluster whether the grant is still held. Returns false if it is lost or released.
         *
         * <p>Use this method as a step of a transaction. The other steps then take effect only while the
         * grant is held, however long the program was paused. A separate check before a write is not safe,
         * because the grant may be lost in between.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> check(Option... options) {
            return step().check(options).start();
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
         * Ends the leadership; the same as <code>release</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> resign(Option... options) {
            return new Request(target, "/quorate.v1.TermService/Resign", Request.Mode.WRITE, options)
                .repeats(Request.Repeat.ALWAYS_TRUE)
                .ends(List.of(Term.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Asks the cluster whether the grant is still held. Returns false if it is lost or released.
         *
         * <p>Use this method as a step of a transaction. The other steps then take effect only while the
         * grant is held, however long the program was paused. A separate check before a write is not safe,
         * because the grant may be lost in between.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> check(Option... options) {
            return new Request(target, "/quorate.v1.TermService/Check", Request.Mode.WRITE, options)
                .repeats(Request.Repeat.PLAIN)
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Releases the grant and waits for the cluster. Returns false if it was already lost or released.
         *
         * <p>If the call is cancelled, the release continues in the background.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> release(Option... options) {
            return new Request(target, "/quorate.v1.TermService/Release", Request.Mode.WRITE, options)
                .repeats(Request.Repeat.ALWAYS_TRUE)
                .ends(List.of(Term.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }
    }
}
