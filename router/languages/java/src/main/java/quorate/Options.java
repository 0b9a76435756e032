package quorate;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;

/** The options of one call. Each must be taken, so that none is ignored. */
final class Options {
    private final String method;
    final Map<String, Object> left = new HashMap<>();

    Options(String method, Option... options) {
        this.method = method;
        for (var option : options) left.put(option.name, option.value);
    }

    /** Returns the option's value, or null. The codec checks its type, which may differ among methods. */
    @SuppressWarnings("unchecked")
    <T> T take(String name, Codec<T> codec) {
        Object value = left.remove(name);
        if (codec == Codec.INT && value instanceof Integer small) value = small.longValue();
        try {
            if (codec != null && value != null) codec.write().apply((T) value);
        } catch (ClassCastException error) {
            throw QuorateException.invalid(
                "the option " + name + " of " + method + " cannot be a " + value.getClass().getSimpleName());
        }
        return (T) value;
    }

    /**
     * Returns the options plus a timeout for the time that is left, so that several calls can share a
     * deadline.
     */
    static Option[] until(long deadline, Option... options) {
        long left = deadline - Clock.now();
        if (left <= 0) throw QuorateException.timedOut();
        var extended = Arrays.copyOf(options, options.length + 1);
        extended[options.length] = Option.timeout(Duration.of(left, ChronoUnit.MICROS));
        return extended;
    }

    <T> T allTaken(T result) {
        if (!left.isEmpty()) throw QuorateException.invalid(method + " has no option " + left.keySet());
        return result;
    }
}
