// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code NotApplied}. */
public class NotAppliedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public NotAppliedException(String message, Retry retry) {
        this("NotApplied", message, retry);
    }

    NotAppliedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
