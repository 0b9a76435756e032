// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The client's addresses now belong to another cluster, as after <code>quorate dev</code> restarted
 * with new data. That cluster has none of the client's data or locks. Open another client to use it.
 * A new Python client also raises it if its addresses lead to two different clusters.
 */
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
