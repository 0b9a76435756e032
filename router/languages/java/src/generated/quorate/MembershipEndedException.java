// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * This membership has ended: its client left, or the group was deleted. Join again.
 */
public class MembershipEndedException extends QuorateException {
    private static final long serialVersionUID = 1;

    /** Makes one, as for a test. */
    public MembershipEndedException(String message, Retry retry) {
        this("MembershipEnded", message, retry);
    }

    MembershipEndedException(String kind, String message, Retry retry) {
        super(kind, message, retry);
    }
}
