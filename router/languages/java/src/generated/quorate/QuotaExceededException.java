// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The namespace has reached its quota. The call took no effect. Remove something, or have an
 * administrator raise the quota.
 */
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
