// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The numbers of tasks in a work queue by state, and of workers.
 *
 * @param waiting The number of workers that are waiting for a task.
 *
 * @param submitted The number of tasks submitted since the queue was created.
 *
 * @param completed The number of tasks completed since the queue was created.
 *
 * @param blocked The number of tasks that wait for an earlier task of their sequence or key.
 *
 * @param paused Whether <code>pause</code> has paused the queue.
 */
public record WorkStats(
    long ready,
    long delayed,
    long assigned,
    long dead,
    long waiting,
    long submitted,
    long completed,
    long blocked,
    boolean paused
) {
}
