package quorate;

/** Whether a failed call may be repeated. */
public enum Retry {
    /** It took no effect, and may be repeated. */
    SAFE,
    /** It may have taken effect. */
    AMBIGUOUS,
    /** The same call cannot succeed. */
    NEVER
}
