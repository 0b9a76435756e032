// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code Compacted}. */
public class CompactedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public CompactedException(String message, Retry retry) {
        this("Compacted", message, retry);
    }

    CompactedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
