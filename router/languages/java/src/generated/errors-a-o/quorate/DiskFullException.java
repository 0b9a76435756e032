// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code DiskFull}. */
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
