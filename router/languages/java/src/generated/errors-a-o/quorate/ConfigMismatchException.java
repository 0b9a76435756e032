// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code ConfigMismatch}. */
public class ConfigMismatchException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public ConfigMismatchException(String message, Retry retry) {
        this("ConfigMismatch", message, retry);
    }

    ConfigMismatchException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
