// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * This client's membership in a group. It lasts until the client leaves or loses its lease.
 */
public final class Membership<K, V> extends Held {
    private final Codec<K> k;
    private final Codec<V> v;
    private final Fields fields;

    Membership(Fields in, Codec<K> k, Codec<V> v) {
        super(in.session, in.one(1, Codec.INT), in.one(2, Codec.INT), in.one(5, Codec.BYTES));
        fields = in;
        this.k = k;
        this.v = v;
    }

    /**
     * The fencing token, higher than all earlier ones. Send it with each request to the guarded resource,
     * which must reject lower tokens: a client may be paused and act after its lease was lost.
     */
    public long token() {
        return fields.decode(in -> in.one(3, Codec.INT));
    }

    /**
     * The member's id.
     */
    public K id() {
        return fields.decode(in -> in.one(4, k));
    }

    /**
     * Leaves the group at once, without a grace period; the same as <code>release</code>. Messages that
     * wait for this member are not delivered.
     *
     * @param options <code>timeout</code>
     */
    public boolean leave(Option... options) {
        return step().leave(options).call();
    }

    /**
     * Replaces the metadata. Throws SessionLostException if the lease is lost, and
     * <code>MembershipEndedException</code> after <code>leave</code>, as the other methods of a
     * membership do.
     *
     * @param options <code>timeout</code>
     */
    public void update(V metadata, Option... options) {
        step().update(metadata, options).call();
    }

    /**
     * Waits for the next message to this member or to any member, and returns it.
     *
     * <p>Acknowledge the message once you have handled it. This client may die or leave before that. A
     * message to any member then goes to another member. A message to this particular member is kept
     * during the member's grace period, in case it rejoins. So a message may be handled twice. A
     * cancelled call leaves the message for the next call.
     *
     * @param options <code>timeout</code>
     */
    public Message<V> receive(Option... options) {
        return step().receive(options).call();
    }

    /**
     * Tells the sender that the message with this number is handled, with a reply of at most 64 KiB.
     * Returns false if the sender no longer waits.
     *
     * @param options <code>reply</code> (V), <code>timeout</code>
     */
    public boolean acknowledge(long message, Option... options) {
        return step().acknowledge(message, options).call();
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
     * Receives one message after another, and acknowledges each with the handler's reply, until an interrupt, an
     * error or the membership's end stops that with an exception. If a message does not fit the type, or a reply
     * cannot be sent, that is logged, and the message is acknowledged without a reply.
     *
     * <p>Any exception of the handler ends this call. Serve again or release the membership, or senders time out.
     */
    public void serve(Function<V, V> handler) {
        java.util.function.BiConsumer<Message<?>, QuorateException> skip = (message, error) -> {
            Link.LOG.log(System.Logger.Level.WARNING, "message " + message.number() + " gets no reply", error);
            acknowledge(message.number());
        };
        while (true) {
            Message<V> message;
            try {
                message = receive();
            } catch (UnreadableException error) {
                if (!(error.partial() instanceof Message<?> unread)) throw error;
                skip.accept(unread, error);
                continue;
            }
            V reply = handler.apply(message.value());
            try {
                acknowledge(message.number(), Option.reply(reply));
            } catch (QuorateException error) {
                if (error.retry() != Retry.NEVER || !isValid()) throw error;
                skip.accept(message, error);
            }
        }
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
         * Leaves the group at once, without a grace period; the same as <code>release</code>. Messages that
         * wait for this member are not delivered.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> leave(Option... options) {
            return step().leave(options).start();
        }

        /**
         * Replaces the metadata. Throws SessionLostException if the lease is lost, and
         * <code>MembershipEndedException</code> after <code>leave</code>, as the other methods of a
         * membership do.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> update(V metadata, Option... options) {
            return step().update(metadata, options).start();
        }

        /**
         * Waits for the next message to this member or to any member, and returns it.
         *
         * <p>Acknowledge the message once you have handled it. This client may die or leave before that. A
         * message to any member then goes to another member. A message to this particular member is kept
         * during the member's grace period, in case it rejoins. So a message may be handled twice. A
         * cancelled call leaves the message for the next call.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Message<V>> receive(Option... options) {
            return step().receive(options).start();
        }

        /**
         * Tells the sender that the message with this number is handled, with a reply of at most 64 KiB.
         * Returns false if the sender no longer waits.
         *
         * @param options <code>reply</code> (V), <code>timeout</code>
         */
        public CompletableFuture<Boolean> acknowledge(long message, Option... options) {
            return step().acknowledge(message, options).start();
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
         * Leaves the group at once, without a grace period; the same as <code>release</code>. Messages that
         * wait for this member are not delivered.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> leave(Option... options) {
            return new Request(target, "/quorate.v1.MembershipService/Leave", Request.Mode.WRITE, options)
                .repeats(Request.Repeat.ALWAYS_TRUE)
                .ends(List.of(Membership.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Replaces the metadata. Throws SessionLostException if the lease is lost, and
         * <code>MembershipEndedException</code> after <code>leave</code>, as the other methods of a
         * membership do.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> update(V metadata, Option... options) {
            return new Request(target, "/quorate.v1.MembershipService/Update", Request.Mode.WRITE, options)
                .put(2, v, metadata, "metadata")
                .step(in -> null);
        }

        /**
         * Waits for the next message to this member or to any member, and returns it.
         *
         * <p>Acknowledge the message once you have handled it. This client may die or leave before that. A
         * message to any member then goes to another member. A message to this particular member is kept
         * during the member's grace period, in case it rejoins. So a message may be handled twice. A
         * cancelled call leaves the message for the next call.
         *
         * @param options <code>timeout</code>
         */
        public Step<Message<V>> receive(Option... options) {
            return new Request(target, "/quorate.v1.MembershipService/Receive", Request.Mode.TAKE, options)
                .repeats(Request.Repeat.PLAIN)
                .receives()
                .step(in -> in.one(1, Wire.ofMessage(v)));
        }

        /**
         * Tells the sender that the message with this number is handled, with a reply of at most 64 KiB.
         * Returns false if the sender no longer waits.
         *
         * @param options <code>reply</code> (V), <code>timeout</code>
         */
        public Step<Boolean> acknowledge(long message, Option... options) {
            return new Request(target, "/quorate.v1.MembershipService/Acknowledge", Request.Mode.WRITE, options)
                .put(2, Codec.INT, message, "message")
                .option(3, v, "reply")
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
            return new Request(target, "/quorate.v1.MembershipService/Release", Request.Mode.WRITE, options)
                .repeats(Request.Repeat.ALWAYS_TRUE)
                .ends(List.of(Membership.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }
    }
}
