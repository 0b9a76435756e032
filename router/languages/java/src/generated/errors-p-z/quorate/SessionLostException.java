// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code SessionLost}. */
public class SessionLostException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public SessionLostException(String message, Retry retry) {
        this("SessionLost", message, retry);
    }

    SessionLostException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
