// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The client is closed. Open another one.
 */
public class ClientClosedException extends UnavailableException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public ClientClosedException(String message, Retry retry) {
        this("ClientClosed", message, retry);
    }

    ClientClosedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
