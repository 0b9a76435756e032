// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * Entries were removed before they were read, by a trim or by the log's limits. Read again to
 * continue with the first entry that is left.
 */
public class EntriesMissedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public EntriesMissedException(String message, Retry retry) {
        this("EntriesMissed", message, retry);
    }

    EntriesMissedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
