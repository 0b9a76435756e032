// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code NotFound}. */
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
