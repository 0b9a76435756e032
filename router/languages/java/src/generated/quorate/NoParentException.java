// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A node of a tree cannot be created, because its parent does not exist or is bound to a session.
 */
public class NoParentException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public NoParentException(String message, Retry retry) {
        this("NoParent", message, retry);
    }

    NoParentException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
