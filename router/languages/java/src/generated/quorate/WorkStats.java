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
