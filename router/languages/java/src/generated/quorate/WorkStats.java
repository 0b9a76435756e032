// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The numbers of tasks in a work queue by state, and of workers.
 *
 * @param waiting Workers that wait for a task.
 *
 * @param submitted All tasks since the queue was created.
 *
 * @param completed The number of those that a worker completed.
 */
public record WorkStats(
    long ready,
    long delayed,
    long assigned,
    long dead,
    long waiting,
    long submitted,
    long completed
) {
}
