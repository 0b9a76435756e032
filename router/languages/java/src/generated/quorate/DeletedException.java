// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The primitive was deleted during a watch or an iteration. Neither continues in a later primitive of
 * that name. A new watch waits until the primitive is created again.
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
