// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The time limit is over. The error says whether the call may have taken effect.
 */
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
