import com.fasterxml.jackson.core.type.TypeReference;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.logging.Logger;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import quorate.*;

/** Runs the scenario that its argument names. It prints a line when the test is to cause a fault. */
public class Scenarios {
    record User(String name, int age, List<String> tags) {}

    static final Option BRIEFLY = Option.timeout(Duration.ofMillis(200));
    static final Option PATIENTLY = Option.timeout(Duration.ofSeconds(30));
    static Quorate client;

    public static void main(String[] arguments) throws Exception {
        // In a failover, the session must outlast the restart of the only node.
        var timeout = Duration.ofSeconds(arguments[0].equals("failover") ? 60 : 5);
        var settings = Quorate.builder().namespace(arguments[0]).sessionTimeout(timeout);
        try (var opened = client = settings.connect()) {
            Scenarios.class.getDeclaredMethod(arguments[0]).invoke(null);
        }
        fails(ClientClosedException.class, client::reach);
        assert ProcessHandle.current().children().count() == 0;
    }

    static <E> E fails(Class<E> kind, Runnable call) {
        try {
            call.run();
        } catch (RuntimeException error) {
            if (kind.isInstance(error)) return kind.cast(error);
            if (kind.isInstance(error.getCause())) return kind.cast(error.getCause());
            throw error;
        }
        throw new AssertionError("no " + kind);
    }

    static void basics() {
        var users = client.together("a").map("users", String.class, User.class);
        var alice = new User("alice", 3, List.of());
        try (var watch = users.watch(); var grant = client.lock("report").acquire()) {
            users.async().put("alice", alice).join();
            assert grant.isValid() && watch.next().value().equals(alice);
            fails(TimedOutException.class, () -> client.lock("report").acquire(BRIEFLY));
        }
        assert client.lock("report").holder().isEmpty();
        assert users.compute("alice", old -> new User("alice", old.age + 1, old.tags)).age == 4;
        fails(InvalidArgumentException.class, () -> users.get("alice", Option.ttl(Quorate.FOREVER)));
        fails(TimedOutException.class, () -> users.compute("alice", old -> {
            users.put("alice", old); // So it never succeeds.
            return old;
        }, BRIEFLY));
        var jobs = client.together("a").workQueue("jobs", new TypeReference<List<User>>() {});
        jobs.submitMany(List.of(List.of(alice), List.of()));
        var task = jobs.take();
        var unmet = users.step().putIfAbsent("alice", alice);
        assert fails(NotAppliedException.class, () -> client.transact(task.step().complete(), unmet))
            .index() == 1;
        assert task.isValid() && task.value().equals(List.of(alice));
        var count = client.together("a").counter("done").step().increment();
        assert client.transact(task.step().complete(), count).get(count) == 1;
        assert !task.isValid() && !task.isLost();
        var late = jobs.take();
        late.extend(Duration.ofMillis(100));
        assert late.remaining().toMillis() <= 100;
        loss(late).join();
    }

    /** A transaction across groups keeps its place among the calls on each step's primitive. */
    static void order() {
        var chance = new Random(1);
        var counts = new long[4];
        var checks = new ArrayList<CompletableFuture<Boolean>>();
        for (int round = 0; round < 100; round++) {
            int a = chance.nextInt(4), b = chance.nextInt(4);
            long first = ++counts[a];
            if (chance.nextBoolean()) {
                checks.add(client.counter("c" + a).async().add(1).thenApply(got -> got == first));
                continue;
            }
            long second = ++counts[b];
            var one = client.counter("c" + a).step().add(1);
            var two = client.counter("c" + b).step().add(1);
            checks.add(client.transactAsync(List.of(one, two), Option.acrossGroups(true))
                .thenApply(got -> got.get(one) == first && got.get(two) == second));
            // It changes nothing, so the counts hold whether or not it is cancelled in time.
            var reads = List.of(client.counter("c0").step().get(), client.counter("c" + b).step().get());
            client.transactAsync(reads, Option.acrossGroups(true), Option.timeout(Duration.ofMillis(1)));
        }
        assert checks.stream().allMatch(CompletableFuture::join);
    }

    static void attempts() {
        var jobs = client.workQueue("poisoned", Integer.class);
        jobs.submit(1);
        try {
            jobs.work(Duration.ZERO, task -> { throw new StackOverflowError(); });
        } catch (StackOverflowError expected) {
            try (var task = jobs.take()) {
                assert task.attempt() == 2;
                task.extend(Duration.ofSeconds(3));
                loss(task).join();
            }
        }
        assert jobs.take().attempt() == 3;
    }

    static void stops() {
        var jobs = client.workQueue("stopped", Integer.class);
        jobs.submitMany(List.of(1, 2));
        var stop = new CompletableFuture<Void>();
        jobs.work(Duration.ZERO, task -> stop.complete(null), stop);
        assert jobs.stats().completed() == 1 && jobs.stats().ready() == 1;
        var later = new CompletableFuture<Void>();
        var idle = CompletableFuture.runAsync(() -> jobs.work(Duration.ZERO, task -> {}, later));
        while (jobs.stats().waiting() == 0) assert !idle.isDone();
        later.complete(null);
        idle.join();
        assert jobs.stats().completed() == 2 && jobs.stats().waiting() == 0;
    }

    static void listeners() {
        var logged = new CompletableFuture<Throwable>();
        var logger = Logger.getLogger("quorate");
        logger.setFilter(record -> record.getThrown() instanceof UnreadableException
            && logged.complete(record.getThrown()));
        var numbers = client.map("listened", String.class, Long.class);
        numbers.put("a", 1L);
        var skipped = new CompletableFuture<UnreadableException>();
        var heard = new CompletableFuture<Long>();
        var strict = numbers.watch().listen(event -> {});
        numbers.watch().listen(event -> heard.complete(event.value()), skipped::complete);
        client.map("listened", String.class, String.class).put("a", "two");
        numbers.put("a", 3L);
        assert fails(UnreadableException.class, strict::join) == logged.join();
        assert heard.join() == 3 && skipped.isDone();
        logger.setFilter(null);
    }

    static void interrupts() {
        var jobs = client.workQueue("interrupted", Integer.class, Option.attempts(1));
        jobs.submit(1);
        fails(CancelledException.class, () -> jobs.work(Duration.ZERO, task -> {
            Thread.currentThread().interrupt();
        }));
        assert Thread.interrupted() && jobs.stats().completed() == 0;
        fails(InterruptedException.class, () -> jobs.work(Duration.ZERO, task -> {
            throw new IllegalStateException(new InterruptedException());
        }, PATIENTLY));
        assert Thread.interrupted() && jobs.take(PATIENTLY).attempt() == 1;
        var log = client.log("interrupted log", Long.class);
        log.append(1L);
        try (var entries = log.consume("me")) {
            long index = entries.next().index();
            Thread.currentThread().interrupt();
            fails(CancelledException.class, entries::hasNext);
            assert Thread.interrupted();
            for (int turn = 0; turn < 20; turn++) assert log.saved("me").orElse(index) == index;
        }
    }

    static CompletableFuture<Void> loss(Held held) {
        var lost = new CompletableFuture<Void>();
        held.onLost(() -> lost.complete(null));
        return lost;
    }

    static void deposals() {
        var election = client.election("deposed", String.class);
        var term = election.stand();
        assert election.evict(term.id());
        loss(term).join();
        assert election.leadership().term() == term.token();
        assert !term.release() && election.leader().isEmpty();
    }

    static void bulk() {
        var numbers = LongStream.range(0, 17_000).boxed().toList();
        assert client.set("many", Long.class).addAll(numbers) == numbers.size();
        var map = client.map("large", Long.class, byte[].class);
        var items = new HashMap<Long, byte[]>();
        for (long key = 0; key < 10; key++) items.put(key, new byte[600_000]);
        map.putMany(items);
        assert map.getMany(numbers.subList(0, 16_384)).keySet().equals(items.keySet());
        fails(TooLargeException.class, () -> map.getMany(numbers)); // Its parts would show several moments.
        fails(TooLargeException.class, () -> map.put(0L, new byte[3 << 20]));
        var log = client.log("log", Long.class);
        log.appendMany(numbers.subList(0, 100));
        assert log.consume("me").stream().limit(100).toList().equals(log.read().toList());
    }

    static void cancels() throws Exception {
        var queue = client.queue("queue", Long.class);
        var taken = new ArrayList<Long>();
        for (long n = 0; n < 100; n++) {
            var offer = queue.async().offer(n);
            var take = queue.async().take();
            var acquire = client.lock("lock").async().acquire().orTimeout(n % 9, TimeUnit.MILLISECONDS);
            if (n % 2 == 0) take.orTimeout(n % 7, TimeUnit.MILLISECONDS);
            else take.cancel(true);
            take.handle((value, error) -> error == null && taken.add(value)).join();
            acquire.handle((grant, error) -> error == null && grant.release()).join();
            offer.join();
        }
        while (taken.size() < 100) taken.add(queue.take(Option.timeout(Duration.ofSeconds(30))));
        assert taken.stream().sorted().toList().equals(LongStream.range(0, 100).boxed().toList());
        var grant = client.lock("lock").acquire();
        CompletableFuture.delayedExecutor(50, TimeUnit.MILLISECONDS)
            .execute(Thread.currentThread()::interrupt);
        assert fails(CancelledException.class, queue::take).retry() == Retry.SAFE;
        grant.close();
        assert Thread.interrupted() && client.lock("lock").acquire().isValid();
    }

    static void consumers() {
        var log = client.log("shared", Long.class);
        long first = log.append(0L);
        log.appendMany(LongStream.range(1, 250).boxed().toList());
        try (var entries = log.consume("threads")) {
            entries.next();
            CompletableFuture.runAsync(() -> { for (int n = 1; n < 249; n++) entries.next(); }).join();
            assert log.saved("threads").orElse(first) == first;
            entries.next();
            assert log.saved("threads").orElseThrow() == first + 248;
        }
        try (var entries = log.consume("stream", PATIENTLY).stream()) {
            assert entries.parallel().anyMatch(it -> log.saved("stream").orElse(first) <= it.index());
        }
    }

    static void keys() {
        byte[] key = {1, 2};
        var map = client.map("bytes", byte[].class, Long.class);
        var counters = client.counterMap("counters", byte[].class);
        var any = client.sortedMap("any", Object.class, Long.class);
        map.put(key, 5L);
        counters.add(key, 5);
        any.putMany(Map.of(key, 5L, 7, 8L));
        var keys = List.of(key);
        var all = List.of(map.getMany(keys), map.waitFor(keys), counters.getMany(keys), any.getMany(keys));
        for (var found : all) {
            assert found.get(key) == 5 && found.keySet().contains(key.clone()) && found.size() == 1;
        }
        assert any.getMany(List.of(7)).get(7) == 8 && any.getMany(List.of(7)).get(7L) == 8;
    }

    static void namespaces() {
        try (var byUrl = Quorate.builder().url(System.getenv("QUORATE_URL") + "/a/b%2Fc#d+%zz/").connect();
             var byName = Quorate.builder().namespace("a/b/c#d+%zz").connect()) {
            assert byUrl.counter("c").increment() == 1 && byName.counter("c").increment() == 2;
        }
    }

    /** It runs without a cluster. */
    static void stalls() {
        var value = client.value("v", byte[].class);
        var writes = Stream.generate(() -> value.async().set(new byte[1_000_000])).limit(40).toList();
        assert fails(OverloadedException.class, writes.get(39)::join).retry() == Retry.SAFE;
        fails(OverloadedException.class, client.counter("c")::get);
        assert !writes.get(0).isDone();
    }

    /** It runs without a cluster. */
    static void unreached() {
        for (var said = ""; !said.contains("no node can be reached: 127.0.0.1"); ) {
            said = fails(TimedOutException.class, () -> client.counter("c").get(BRIEFLY)).getMessage();
        }
    }

    static void connects() { client.reach(); }

    /** The proxy fails. */
    static void outage() { breaks(false); }

    /** The node fails, and its next process takes the session over. */
    static void failover() { breaks(true); }

    static void breaks(boolean moves) {
        var value = client.value("v" + UUID.randomUUID(), Long.class);
        value.set(0L);
        var watch = value.watch();
        var replaced = client.value("r" + UUID.randomUUID(), Long.class);
        replaced.set(0L);
        var outdated = replaced.watch();
        var stored = Option.position(outdated.position().get());
        var grant = client.lock("l" + UUID.randomUUID()).acquire();
        var take = client.queue("empty", Long.class).async().take();
        var results = client.map("m" + UUID.randomUUID(), String.class, Long.class);
        var result = results.async().waitFor(List.of("a"));
        var latch = client.latch("g" + UUID.randomUUID());
        var opened = latch.async().await();
        var log = client.log("t" + UUID.randomUUID(), Long.class);
        var tail = log.tail();
        assert tail.poll(Duration.ofMillis(200)).isEmpty();
        value.set(1L);
        System.out.println("break " + ProcessHandle.current().children().mapToLong(ProcessHandle::pid).sum());
        if (!moves) loss(grant).join();
        fails(OutcomeUnknownException.class, take::join);
        assert grant.isValid() == moves && grant.release() == moves;
        var unsent = value.async().set(2L);
        System.out.println("mend");
        unsent.join();
        results.put("a", 1L);
        assert result.join().get("a") == 1;
        latch.countDown();
        opened.join();
        log.append(7L);
        assert tail.next().value() == 7;
        assert watch.next().value() == 1 && watch.next().value() == 2 && grant.isLost() != moves;
        replaced.delete();
        replaced.set(1L);
        fails(CompactedException.class, outdated::next); // The program gave no position.
        fails(BadPositionException.class, () -> replaced.watch(stored));
    }

    static int names;

    /** Prints the outcome of each method, called with plain arguments on a new object. */
    static void methods() throws Exception { visit(Primitives.class, () -> client); }

    static void visit(Class<?> type, Supplier<Object> make) {
        var seen = new HashSet<>(Set.of("async", "step", "work", "serve", "compute"));
        for (var method : type.getDeclaredMethods()) {
            if (!Modifier.isPublic(method.getModifiers())) continue;
            if (List.of(method.getParameterTypes()).contains(TypeReference.class)) continue;
            if (!seen.add(method.getName())) continue;
            if (opens(method) || Held.class.isAssignableFrom(method.getReturnType())) {
                visit(method.getReturnType(), () -> invoke(method, make.get()));
            }
            String outcome = "ok";
            Object owner = make.get();
            try {
                if (invoke(method, owner) instanceof Cursor<?> cursor) {
                    try (cursor) {
                        if (!(cursor instanceof Watch)) cursor.poll(Duration.ofMillis(200));
                    }
                }
            } catch (QuorateException error) {
                outcome = error.kind() + " " + error.getMessage();
            }
            System.out.println(type.getSimpleName() + "." + method.getName() + " " + outcome);
        }
    }

    static boolean opens(Method method) {
        var type = method.getReturnType();
        return !Held.class.isAssignableFrom(type)
            && Stream.of(type.getClasses()).anyMatch(inner -> inner.getSimpleName().equals("Async"));
    }

    @SuppressWarnings("unchecked")
    static Object invoke(Method method, Object owner) {
        if (owner instanceof DistributedWorkQueue<?> jobs) jobs.submit(null, Option.keepResult(Duration.ofHours(1)));
        if (owner instanceof DistributedQueue<?> queue) queue.offer(null);
        if (owner instanceof DistributedList<?> list) list.extend(Arrays.asList(null, null));
        var options = switch (method.getName()) {
            case "semaphore" -> List.of(Option.permits(1));
            case "rateLimit" -> List.of(Option.rate(10));
            case "latch" -> List.of(Option.count(1));
            case "barrier" -> List.of(Option.parties(1));
            case "await", "waitFor", "receive", "sendAny", "result" -> List.of(BRIEFLY);
            case "setLimits", "setLaneLimits" -> List.of(Option.running(-1));
            case "retain" -> List.of(Option.entries(100));
            case "removeRange" -> List.of(Option.prefix(new byte[] {1}));
            default -> List.<Option>of();
        };
        String text = (owner instanceof DistributedTree ? "/n" : "n") + names++;
        Object[] arguments = Stream.of(method.getGenericParameterTypes()).map(Type::getTypeName).map(type -> {
            if (type.contains("Option")) return options.toArray(Option[]::new);
            if (type.contains("Class")) return Object.class;
            if (type.contains("Map$Entry")) return List.of(Map.entry(text, 1L));
            if (type.contains("Collection")) return type.contains("quorate") ? List.of() : List.of(text);
            if (type.contains("Map")) return Map.of(text, 1L);
            if (type.contains("Duration")) return Duration.ofMinutes(1);
            return type.equals("long") ? (Object) 1L : type.equals("byte[]") ? text.getBytes() : text;
        }).toArray();
        try {
            return method.invoke(owner, arguments);
        } catch (ReflectiveOperationException error) {
            throw error.getCause() instanceof QuorateException own ? own : new IllegalStateException(error);
        }
    }
}
