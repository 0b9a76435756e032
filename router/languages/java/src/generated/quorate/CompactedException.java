// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The history no longer reaches back to the position, or to the revision of a key space. Begin a new
 * watch with a listing, or read a later revision.
 */
public class CompactedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public CompactedException(String message, Retry retry) {
        this("Compacted", message, retry);
    }

    CompactedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
