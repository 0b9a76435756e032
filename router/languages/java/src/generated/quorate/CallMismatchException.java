// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The state machine's class lacks this command or query, or the arguments do not fit its parameters.
 * The method did not run. Correct the call, or retry when all nodes run the class that the program
 * expects.
 */
public class CallMismatchException extends CommandRefusedException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public CallMismatchException(String message, Retry retry) {
        this("CallMismatch", message, retry);
    }

    CallMismatchException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
