// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The call failed for a reason that has no kind of its own. The text gives it.
 */
public class FailedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public FailedException(String message, Retry retry) {
        this("Failed", message, retry);
    }

    FailedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
