// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code ClusterMismatch}. */
public class ClusterMismatchException extends UnavailableException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public ClusterMismatchException(String message, Retry retry) {
        this("ClusterMismatch", message, retry);
    }

    ClusterMismatchException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
