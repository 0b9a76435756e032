import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import quorate.*;

/** Calls the public methods of the Java client that its input names. See programs.py for the protocol. */
public final class Interpreter {
    public record Asked(int id, int on, String method, List<Object> args, long limit) {}

    static final ObjectMapper JSON = new ObjectMapper();
    static final Map<Integer, Object> OBJECTS = new ConcurrentHashMap<>();
    static final Map<Integer, CompletableFuture<Void>> LOSSES = new ConcurrentHashMap<>();

    public static void main(String[] arguments) throws Exception {
        var threads = Executors.newCachedThreadPool();
        try (var client = connect(Duration.ofSeconds(Long.parseLong(arguments[0])))) {
            OBJECTS.put(0, client);
            var input = new BufferedReader(new InputStreamReader(System.in));
            for (String line; (line = input.readLine()) != null; ) {
                var asked = JSON.readValue(line, Asked.class);
                threads.execute(() -> answer(asked));
            }
        }
        System.exit(0);
    }

    static Quorate connect(Duration timeout) {
        while (true) {
            try {
                return Quorate.builder().sessionTimeout(timeout).connect();
            } catch (UnavailableException error) { // A busy machine may need longer than so short a timeout.
                error.printStackTrace();
            }
        }
    }

    static void answer(Asked asked) {
        var answer = JSON.createObjectNode().put("id", asked.id);
        try {
            answer.putPOJO("result", plain(asked.id, run(asked)));
        } catch (QuorateException error) {
            String retry = error.retry().name().toLowerCase(Locale.ROOT);
            answer.putPOJO("error", List.of(error.kind(), retry, error.toString(), error.index()));
        } catch (Throwable error) {
            answer.putPOJO("error", List.of("Bug", "never", error.toString(), 0));
        }
        System.out.println(answer);
    }

    static Object run(Asked asked) throws Throwable {
        Object on = OBJECTS.get(asked.on);
        if (asked.method.equals("awaitloss")) return LOSSES.get(asked.on).get();
        if (on instanceof Quorate client && asked.method.equals("transact")) {
            List<Step<?>> steps = asked.args.stream().<Step<?>>map(id -> (Step<?>) OBJECTS.get(id)).toList();
            Results results = client.transact(steps);
            return steps.stream().map(results::get).toList();
        }
        try {
            // Every other call goes by a future, where the object has that way.
            var async = find(on, "async").filter(one -> find(one.getReturnType(), asked.method).isPresent());
            if (asked.id % 2 == 0 || async.isEmpty()) return call(on, asked);
            return ((Future<?>) call(async.get().invoke(on), asked)).get();
        } catch (InvocationTargetException | ExecutionException error) {
            throw error.getCause();
        }
    }

    static Optional<Method> find(Object on, String name) {
        return Arrays.stream((on instanceof Class<?> type ? type : on.getClass()).getMethods())
            .filter(one -> one.getName().equalsIgnoreCase(name) && !one.toString().contains("TypeReference"))
            .findFirst();
    }

    static Object call(Object on, Asked asked) throws Exception {
        Method method = find(on, asked.method).orElseThrow();
        boolean isMachine = asked.method.equals("machine");
        var options = new ArrayList<Option>();
        if (isMachine) options.add(Option.kind("Tally"));
        if (asked.limit > 0) options.add(Option.timeout(Duration.ofNanos(asked.limit)));
        var given = asked.args.iterator();
        var arguments = new ArrayList<>();
        for (Class<?> type : method.getParameterTypes()) {
            if (type == Option[].class) arguments.add(options.toArray(Option[]::new));
            else if (type == Class.class) arguments.add(isMachine ? Integer.class : String.class);
            else arguments.add(JSON.convertValue(given.next(), type));
        }
        return method.invoke(on, arguments.toArray());
    }

    static Object plain(int id, Object it) throws Exception {
        if (it instanceof Optional<?> maybe) return plain(id, maybe.orElse(null));
        if (it instanceof Duration time) return time.toNanos();
        if (it instanceof Map.Entry<?, ?> pair) return List.of(pair.getKey(), pair.getValue());
        if (it instanceof List<?> list) {
            var items = new ArrayList<>();
            for (Object item : list) items.add(plain(id, item));
            return items;
        }
        if (it == null || !it.getClass().getPackageName().equals("quorate")) return it;
        var fields = new HashMap<String, Object>();
        if (it instanceof Record) {
            for (var field : it.getClass().getRecordComponents()) {
                fields.put(field.getName(), plain(id, field.getAccessor().invoke(it)));
            }
            return fields;
        }
        OBJECTS.put(id, it);
        fields.put("object", id);
        if (it instanceof Task<?> task) fields.put("id", task.id());
        if (it instanceof Held held) {
            fields.put("token", held.token());
            LOSSES.put(id, new CompletableFuture<>());
            held.onLost(() -> LOSSES.get(id).complete(null));
        }
        return fields;
    }
}
