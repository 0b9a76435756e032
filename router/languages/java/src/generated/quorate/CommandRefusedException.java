// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The command is not allowed in the current state. For example, a lease has ended, or your own state
 * machine refused the command. The message gives the reason. The call took no effect. State machines
 * raise it to refuse a command.
 */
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
