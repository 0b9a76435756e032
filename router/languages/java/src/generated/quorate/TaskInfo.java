// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * A task in a work queue, as listings show it.
 *
 * @param value The task's value, or a <code>UnreadableException</code> if the stored bytes cannot be
 * decoded.
 *
 * @param attempts How many times a worker has taken the task.
 *
 * @param state <code>ready</code>, <code>delayed</code>, <code>blocked</code> by a task of its
 * sequence or key, <code>assigned</code> to a worker, or <code>dead</code>.
 *
 * @param session The number of the worker's session in the queue's group; 0 if no worker has the
 * task.
 *
 * @param reason Why the task is dead; empty if it is not.
 *
 * @param error The error with which a dead letter's last attempt failed, up to 500 bytes, or
 * <code>"timed out"</code>. It is empty if that attempt ended without an error. It is also empty in a
 * transaction's result.
 *
 * @param sequence The task's sequence. Like <code>lane</code>, it is empty if the task has none.
 */
public record TaskInfo<V>(
    long id,
    V value,
    long priority,
    long attempts,
    String state,
    long session,
    String reason,
    String error,
    String lane,
    String sequence
) {
}
