// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A node cannot be removed alone, because it has children.
 */
public class HasChildrenException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public HasChildrenException(String message, Retry retry) {
        this("HasChildren", message, retry);
    }

    HasChildrenException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
