// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code QuotaExceeded}. */
public class QuotaExceededException extends OverloadedException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public QuotaExceededException(String message, Retry retry) {
        this("QuotaExceeded", message, retry);
    }

    QuotaExceededException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
