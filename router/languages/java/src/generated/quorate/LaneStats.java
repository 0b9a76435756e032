// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The numbers of tasks in one lane of a work queue, by state.
 */
public record LaneStats(
    String name,
    long ready,
    long delayed,
    long blocked,
    long assigned
) {
}
