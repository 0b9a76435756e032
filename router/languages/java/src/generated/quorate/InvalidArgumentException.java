// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * An argument, value or setting is wrong, as the text says. The call took no effect.
 */
public class InvalidArgumentException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public InvalidArgumentException(String message, Retry retry) {
        this("InvalidArgument", message, retry);
    }

    InvalidArgumentException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
