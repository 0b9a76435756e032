// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The client has no valid token or certificate, or its user lacks the right to make this call.
 * Correct the credentials, or have an administrator grant the right. Normally the call took no
 * effect. But if the right ended while the call was in progress, the error is also an
 * <code>OutcomeUnknownException</code>, and its <code>retry</code> is <code>AMBIGUOUS</code>.
 */
public class PermissionDeniedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public PermissionDeniedException(String message, Retry retry) {
        this("PermissionDenied", message, retry);
    }

    PermissionDeniedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
