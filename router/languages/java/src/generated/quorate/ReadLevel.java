// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * How fresh the answer to a read must be. The default is linearizable.
 *
 * @param linearizable It includes every write that was complete before. Null if absent.
 *
 * @param sequential It includes everything that this session has seen. Null if absent.
 *
 * @param causal It includes everything up to this position. Null if absent.
 *
 * @param stale It is at most this old. Null if absent.
 */
public record ReadLevel(
    Boolean linearizable,
    Boolean sequential,
    String causal,
    Duration stale
) {
    /**
     * It includes every write that was complete before.
     */
    public static final ReadLevel LINEARIZABLE = new ReadLevel(true, null, null, null);

    /**
     * It includes everything that this session has seen.
     */
    public static final ReadLevel SEQUENTIAL = new ReadLevel(null, true, null, null);

    /**
     * It includes everything up to this position.
     */
    public static ReadLevel causal(String causal) {
        return new ReadLevel(null, null, causal, null);
    }

    /**
     * It is at most this old.
     */
    public static ReadLevel stale(Duration stale) {
        return new ReadLevel(null, null, null, stale);
    }
}
