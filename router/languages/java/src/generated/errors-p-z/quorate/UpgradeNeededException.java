// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code UpgradeNeeded}. */
public class UpgradeNeededException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public UpgradeNeededException(String message, Retry retry) {
        this("UpgradeNeeded", message, retry);
    }

    UpgradeNeededException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
