// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The watch's buffer overflowed because events were read too slowly. Resume from its position.
 */
public class WatchOverflowException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public WatchOverflowException(String message, Retry retry) {
        this("WatchOverflow", message, retry);
    }

    WatchOverflowException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
