// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The queue is at its capacity. Offer again after elements were taken.
 */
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
