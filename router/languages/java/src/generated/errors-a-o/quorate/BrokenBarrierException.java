// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code BrokenBarrier}. */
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
