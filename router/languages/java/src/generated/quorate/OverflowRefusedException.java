// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The result would not fit into 64 bits. The number is unchanged.
 */
public class OverflowRefusedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public OverflowRefusedException(String message, Retry retry) {
        this("OverflowRefused", message, retry);
    }

    OverflowRefusedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
