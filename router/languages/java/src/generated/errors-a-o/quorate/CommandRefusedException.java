// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code CommandRefused}. */
public class CommandRefusedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public CommandRefusedException(String message, Retry retry) {
        this("CommandRefused", message, retry);
    }

    CommandRefusedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
