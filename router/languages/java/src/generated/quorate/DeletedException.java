// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The primitive was deleted during a watch or an iteration. The watch or iteration does not continue
 * if a primitive of that name is created again. A new watch waits until the primitive is created
 * again.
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
