// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * Several locks that this client holds together. The client holds them until it releases them all, or
 * loses the lease of any of them.
 *
 * <p>Each lock has its own fencing token: send <code>held.tokens[name]</code> to the resource that
 * the lock <code>name</code> protects. There is no single <code>token</code>, because the tokens of
 * different locks are unrelated.
 */
public final class HeldLocks extends Held {
    private final Fields fields;

    HeldLocks(Fields in) {
        super(in.session, in.one(1, Codec.INT), in.one(2, Codec.INT), in.one(5, Codec.BYTES));
        fields = in;
    }

    /**
     * The fencing token of each lock, by its name.
     */
    public Map<String, Long> tokens() {
        return fields.decode(in -> in.dict(4, Wire.ofStrIntPair()));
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
         * Releases the grant and waits for the cluster. Returns false if it was already lost or released.
         *
         * <p>If the call is cancelled, the release continues in the background.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> release(Option... options) {
            return new Request(target, "/quorate.v1.HeldLocksService/Release", Request.Mode.WRITE, options)
                .repeats(Request.Repeat.ALWAYS_TRUE)
                .ends(List.of(HeldLocks.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }
    }
}
