// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The secret, token or certificate is missing, wrong or no longer valid.
 */
public class UnauthenticatedException extends PermissionDeniedException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public UnauthenticatedException(String message, Retry retry) {
        this("Unauthenticated", message, retry);
    }

    UnauthenticatedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
