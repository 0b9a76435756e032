// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code QueueFull}. */
public class QueueFullException extends OverloadedException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public QueueFullException(String message, Retry retry) {
        this("QueueFull", message, retry);
    }

    QueueFullException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
