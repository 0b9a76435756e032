package quorate;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;

/** The results of a transaction's steps. */
public final class Results {
    private final Map<Step<?>, Supplier<Object>> results = new HashMap<>();

    Results(List<? extends Step<?>> steps, List<Fields> answers) {
        for (int i = 0; i < steps.size(); i++) {
            var step = steps.get(i);
            try {
                var error = answers.get(i).optional(Wire.RESULT_ERROR, Codec.ERROR);
                if (error != null) throw error;
                Object result = answers.get(i).one(Wire.RESULT_RESPONSE, Codec.FIELDS).decode(step.read);
                results.put(step, () -> result);
            } catch (QuorateException error) {
                results.put(step, () -> { throw error; });
            }
        }
    }

    /** Returns a step's result. Throws if that cannot be read, although the transaction took effect. */
    @SuppressWarnings("unchecked")
    public <T> T get(Step<T> step) {
        if (!results.containsKey(step)) throw QuorateException.invalid("the transaction has no such step");
        return (T) results.get(step).get();
    }
}
