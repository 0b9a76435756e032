// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code Unreadable}. */
public class UnreadableException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public UnreadableException(String message, Retry retry) {
        this("Unreadable", message, retry);
    }

    UnreadableException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
