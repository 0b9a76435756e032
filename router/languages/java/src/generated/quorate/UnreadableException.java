// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A stored key or value does not fit the program's type. The call itself took effect, and the error
 * has the stored bytes.
 */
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
