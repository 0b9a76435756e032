// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * A rate limit's answer to a call that does not wait.
 *
 * @param allowed Whether the call has passed.
 *
 * @param remaining The highest cost that could pass right after this call.
 *
 * @param retryAfter The time in seconds after which a refused call would pass, unless other calls
 * come first. It is 0 if the call has passed.
 */
public record RateDecision(
    boolean allowed,
    long remaining,
    Duration retryAfter
) {
}
