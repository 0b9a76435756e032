// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The disk of the node that leads the group has no space for new data. The call took no effect: retry
 * when there is space. Reads and removals still succeed. So do the calls that programs need to make
 * progress, such as taking a task, saving a consumer's position or acquiring a lock.
 */
public class DiskFullException extends OverloadedException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public DiskFullException(String message, Retry retry) {
        this("DiskFull", message, retry);
    }

    DiskFullException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
