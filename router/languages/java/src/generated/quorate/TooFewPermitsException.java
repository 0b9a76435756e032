// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The semaphore has fewer permits in total than the call asks for. Ask for fewer, or configure more.
 */
public class TooFewPermitsException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public TooFewPermitsException(String message, Retry retry) {
        this("TooFewPermits", message, retry);
    }

    TooFewPermitsException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
