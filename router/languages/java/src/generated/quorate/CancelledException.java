// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The caller gave up. The error says whether the call may have taken effect.
 */
public class CancelledException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public CancelledException(String message, Retry retry) {
        this("Cancelled", message, retry);
    }

    CancelledException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
