// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/** An error of the kind {@code DirectoryInUse}. */
public class DirectoryInUseException extends StartException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public DirectoryInUseException(String message, Retry retry) {
        this("DirectoryInUse", message, retry);
    }

    DirectoryInUseException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
