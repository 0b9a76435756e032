// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * No step of the transaction took effect, since one failed or its condition did not hold.
 */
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
