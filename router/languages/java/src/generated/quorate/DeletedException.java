// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The watched primitive was deleted. A new watch of the same name waits until it is created again.
 */
public class DeletedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public DeletedException(String message, Retry retry) {
        this("Deleted", message, retry);
    }

    DeletedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
