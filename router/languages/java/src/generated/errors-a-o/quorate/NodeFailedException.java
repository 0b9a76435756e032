// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code NodeFailed}. */
public class NodeFailedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public NodeFailedException(String message, Retry retry) {
        this("NodeFailed", message, retry);
    }

    NodeFailedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
