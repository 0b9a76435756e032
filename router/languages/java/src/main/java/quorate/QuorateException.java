package quorate;

import java.util.HashSet;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;

/** Why a call failed. Each kind has a subclass, such as {@link SessionLostException}. */
public class QuorateException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final String kind;
    Retry retry;
    long index;
    byte[] raw;
    /** Whether the error comes from the network or a balancer, not from the service. */
    boolean isOfTransport;
    transient Object partial;

    QuorateException(String kind, String message, Retry retry) {
        super(message);
        this.kind = kind;
        this.retry = retry;
    }

    /** The name of the error in all languages, such as {@code SessionLost}. */
    public String kind() { return kind; }

    /** Whether the call may be repeated. */
    public Retry retry() { return retry; }

    /**
     * For NotApplied, the step that failed, from 0. For QueueFull, how many values were added. For
     * EntriesMissed, the first index that is left.
     */
    public long index() { return index; }

    /** For Unreadable, the CBOR that does not fit the Java type; otherwise null. */
    public byte[] raw() { return raw; }

    /** For Unreadable, the result or event, with null in place of what does not fit; otherwise null. */
    public Object partial() { return partial; }

    QuorateException because(Throwable cause) {
        initCause(cause);
        return this;
    }

    QuorateException copy() { return Wire.error(kind, getMessage(), retry); }

    static QuorateException invalid(String message) {
        return new InvalidArgumentException(message, Retry.NEVER);
    }

    static QuorateException timedOut() { return new TimedOutException("the call timed out", Retry.SAFE); }

    static QuorateException interrupted() {
        Thread.currentThread().interrupt();
        return new CancelledException("the thread was interrupted", Retry.SAFE);
    }

    /**
     * Whether an interrupt of this thread has caused the error. An interrupt that a future reports happened
     * on another thread, and does not count.
     */
    static boolean isCausedByInterrupt(Throwable error) {
        var seen = new HashSet<Throwable>();
        for (; error != null && seen.add(error); error = error.getCause()) {
            if (error instanceof ExecutionException || error instanceof CompletionException) return false;
            if (error instanceof InterruptedException) return true;
        }
        return false;
    }

    /** Reads the message {@code Error}. */
    static QuorateException of(Fields in) {
        var error = Wire.error(in.one(Wire.ERROR_KIND, Codec.STR), in.one(Wire.ERROR_MESSAGE, Codec.STR),
            switch (in.one(Wire.ERROR_RETRY, Codec.STR)) {
                case "safe" -> Retry.SAFE;
                case "never" -> Retry.NEVER;
                default -> Retry.AMBIGUOUS;
            });
        error.index = in.one(Wire.ERROR_INDEX, Codec.INT);
        return error.because(in.optional(Wire.ERROR_CAUSE, Codec.ERROR));
    }

    /** The text of a worker's exception, or only its class if {@code toString} fails. */
    static String describe(Throwable error) {
        try {
            return error.toString();
        } catch (RuntimeException | VirtualMachineError unprintable) {
            return error.getClass().getName();
        }
    }
}
