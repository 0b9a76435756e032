// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The element, entry or node that the call needs does not exist. The call took no effect.
 */
public class NotFoundException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public NotFoundException(String message, Retry retry) {
        this("NotFound", message, retry);
    }

    NotFoundException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
