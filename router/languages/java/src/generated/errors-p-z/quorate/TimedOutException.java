// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code TimedOut}. */
public class TimedOutException extends CancelledException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public TimedOutException(String message, Retry retry) {
        this("TimedOut", message, retry);
    }

    TimedOutException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
