// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * The numbers of a semaphore's permits at one moment.
 *
 * @param limit The total number of permits, free or taken.
 *
 * @param available The number of free permits.
 *
 * @param waiting The number of calls that wait.
 */
public record PermitCounts(
    long limit,
    long available,
    long waiting
) {
}
