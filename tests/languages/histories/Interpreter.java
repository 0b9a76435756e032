import com.fasterxml.jackson.databind.ObjectMapper;
import io.grpc.InternalChannelz;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.regex.Pattern;
import quorate.*;

/** Calls the public methods of the Java client that its input names. See programs.py for the protocol. */
public final class Interpreter {
    public record Asked(
        int id, int on, String method, List<Object> args, long limit, boolean first, String after,
        String form, String kind, boolean session, long delay, Long start) {}

    /** A request under way. It has a thread, and perhaps a future of the client's. */
    record Running(Thread thread, CompletableFuture<Future<?>> future) {}

    static final ObjectMapper JSON = new ObjectMapper();
    static final Map<Integer, Object> OBJECTS = new ConcurrentHashMap<>();
    static final Map<Integer, CompletableFuture<Void>> LOSSES = new ConcurrentHashMap<>();
    static final Map<Integer, Running> RUNNING = new ConcurrentHashMap<>();
    static final Pattern IDLE = Pattern.compile("Executor.getTask|Workers.next|awaitWork|EventLoop.run\\(");
    static final Set<Thread> OF_THE_JVM = Thread.getAllStackTraces().keySet();

    public static void main(String[] arguments) throws Exception {
        try (var client = connect(Duration.ofSeconds(Long.parseLong(arguments[0])))) {
            OBJECTS.put(0, client);
            var input = new BufferedReader(new InputStreamReader(System.in));
            for (String line; (line = input.readLine()) != null; ) {
                var asked = JSON.readValue(line, Asked.class);
                var thread = new Thread(() -> answer(asked), "request");
                RUNNING.put(asked.id, new Running(thread, new CompletableFuture<>()));
                thread.start();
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
        } catch (CancellationException error) {
            answer.putPOJO("error", List.of("Cancelled", "untold", error.toString(), 0));
        } catch (Throwable error) {
            answer.putPOJO("error", List.of("Bug", "never", error.toString(), 0));
        }
        RUNNING.remove(asked.id);
        System.out.println(answer);
    }

    static Object run(Asked asked) throws Throwable {
        try {
            return switch (asked.method) {
                case "awaitloss" -> LOSSES.get(asked.on).get();
                case "census" -> census();
                case "settle" -> settle();
                case "cancel" -> cancel(RUNNING.get(asked.args.get(0)), "async".equals(asked.form));
                default -> use(OBJECTS.get(asked.on), asked);
            };
        } catch (InvocationTargetException | ExecutionException error) {
            throw error.getCause();
        }
    }

    static Object use(Object on, Asked asked) throws Exception {
        // Unless the form is given, every other call goes by a future, where the object has that way.
        boolean isAsync = asked.form == null ? asked.id % 2 == 1 : asked.form.equals("async");
        if (on instanceof Quorate client && asked.method.equals("transact")) {
            List<Step<?>> steps = asked.args.stream().<Step<?>>map(id -> (Step<?>) OBJECTS.get(id)).toList();
            Results results = isAsync ? await(client.transactAsync(steps, options(asked)), asked)
                : client.transact(steps, options(asked));
            return steps.stream().map(results::get).toList();
        }
        if (on instanceof Cursor<?> items && asked.method.equals("next")) return next(items, asked);
        if (asked.first) {
            try (var items = (Cursor<?>) call(on, asked)) {
                return next(items, asked);
            }
        }
        var async = find(on, "async").filter(one -> find(one.getReturnType(), asked.method).isPresent());
        if (!isAsync || async.isEmpty()) return call(on, asked);
        return await((Future<?>) call(async.get().invoke(on), asked), asked);
    }

    /** The asynchronous form listens for one item, and closes the cursor. */
    static Object next(Cursor<?> items, Asked asked) throws Exception {
        if (!"async".equals(asked.form)) return items.next();
        var first = new CompletableFuture<Object>();
        await(items.listen(item -> {
            first.complete(item);
            items.close();
        }), asked);
        if (!first.isDone()) throw new NoSuchElementException();
        return first.get();
    }

    static <T> T await(Future<T> future, Asked asked) throws Exception {
        RUNNING.get(asked.id).future.complete(future);
        return future.get();
    }

    static Object cancel(Running running, boolean isAsync) throws Exception {
        if (running != null && isAsync) running.future.get().cancel(true);
        else if (running != null) running.thread.interrupt();
        return null;
    }

    static Object settle() throws InterruptedException {
        var busy = Set.of(Thread.State.NEW, Thread.State.RUNNABLE, Thread.State.BLOCKED);
        for (var one : RUNNING.values()) {
            while (one.thread != Thread.currentThread() && busy.contains(one.thread.getState())) {
                Thread.sleep(1);
            }
        }
        return null;
    }

    static Object census() throws Exception {
        Map<String, Integer> threads = new TreeMap<>(), pooled = new TreeMap<>();
        Thread.getAllStackTraces().forEach((thread, stack) -> {
            if (OF_THE_JVM.contains(thread) || thread.getName().equals("request")) return;
            boolean isIdle = IDLE.matcher(Arrays.toString(stack)).find();
            String name = thread.getName().replaceAll("[-\\d]+$| \\(pid .*", "");
            (isIdle ? pooled : threads).merge(name, 1, Integer::sum);
        });
        long streams = 0;
        for (var channel : InternalChannelz.instance().getRootChannels(0, Integer.MAX_VALUE).channels) {
            var calls = channel.getStats().get();
            streams += calls.callsStarted - calls.callsSucceeded - calls.callsFailed;
        }
        return Map.of("threads", threads, "pooled", pooled, "streams", streams);
    }

    static Optional<Method> find(Object on, String asked) {
        String name = asked.equals("wait") ? "await" : asked; // Object has taken that name.
        return Arrays.stream((on instanceof Class<?> type ? type : on.getClass()).getMethods())
            .filter(one -> one.getName().equalsIgnoreCase(name) && !one.toString().contains("TypeReference"))
            .findFirst();
    }

    static Option[] options(Asked asked) {
        var options = new ArrayList<Option>();
        if (asked.method.equals("machine")) options.add(Option.kind(asked.kind == null ? "Tally" : asked.kind));
        if (asked.method.equals("ratelimit")) {
            options.addAll(List.of(Option.rate(1), Option.per(Duration.ofDays(1))));
        }
        if (asked.start != null) options.add(Option.from(asked.start));
        if (asked.session) options.add(Option.session(true));
        if (asked.delay > 0) options.add(Option.delay(Duration.ofSeconds(asked.delay)));
        if (asked.after != null) options.add(Option.position(asked.after));
        if (asked.limit > 0) options.add(Option.timeout(Duration.ofNanos(asked.limit)));
        return options.toArray(Option[]::new);
    }

    static Object call(Object on, Asked asked) throws Exception {
        Method method = find(on, asked.method).orElseThrow();
        var types = List.of(String.class, asked.method.equals("machine") ? Integer.class : String.class)
            .iterator();
        var given = asked.args.iterator();
        var arguments = new ArrayList<>();
        for (Class<?> type : method.getParameterTypes()) {
            if (type == Option[].class) arguments.add(options(asked));
            else if (type == Class.class) arguments.add(types.next());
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
            fields.put("token", it.getClass().getMethod("token").invoke(it));
            LOSSES.put(id, new CompletableFuture<>());
            held.onLost(() -> LOSSES.get(id).complete(null));
        }
        return fields;
    }
}
