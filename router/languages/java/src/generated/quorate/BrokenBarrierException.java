// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The barrier is broken: a party lost its session while it waited, or a client called
 * <code>abort</code> or <code>reset</code>. Reset the barrier if it is still broken, and wait again.
 */
public class BrokenBarrierException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public BrokenBarrierException(String message, Retry retry) {
        this("BrokenBarrier", message, retry);
    }

    BrokenBarrierException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
