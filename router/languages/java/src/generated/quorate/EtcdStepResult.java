// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * One of several kinds.
 *
 * @param previous  Null if absent.
 *
 * @param deleted  Null if absent.
 *
 * @param page  Null if absent.
 *
 * @param outcome  Null if absent.
 */
public record EtcdStepResult(
    EtcdEntry previous,
    EtcdDeleted deleted,
    EtcdPage page,
    EtcdOutcome outcome
) {
}
