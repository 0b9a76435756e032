// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The task has no result: it is a dead letter, it has expired, or it was removed. The message says
 * which, and has a dead letter's last error.
 */
public class TaskFailedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public TaskFailedException(String message, Retry retry) {
        this("TaskFailed", message, retry);
    }

    TaskFailedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
