// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code StartError}. */
public class StartException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public StartException(String message, Retry retry) {
        this("StartError", message, retry);
    }

    StartException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
