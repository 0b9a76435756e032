// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The position belongs to another cluster or primitive, or is damaged. Start without a position.
 */
public class BadPositionException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public BadPositionException(String message, Retry retry) {
        this("BadPosition", message, retry);
    }

    BadPositionException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
