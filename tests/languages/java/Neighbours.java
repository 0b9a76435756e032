import io.grpc.Context;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import quorate.*;

/** Runs the scenario that its argument names. See test_surroundings.py. */
public class Neighbours {
    record User(String name, int age) {}

    static final Duration TIMEOUT = Duration.ofSeconds(3);
    static Quorate.Builder settings;

    public static void main(String[] arguments) throws Exception {
        settings = Quorate.builder().namespace(arguments[0]).sessionTimeout(TIMEOUT);
        Neighbours.class.getDeclaredMethod(arguments[0]).invoke(null);
    }

    static void works() {
        try (var client = settings.connect(); var grant = client.lock("lock").acquire()) {
            var value = client.value("value", User.class);
            for (int age = 0; age < 6; age++) {
                try (var events = value.watch()) {
                    value.set(new User("x".repeat(500_000), age));
                    assert events.next().value().age == age;
                }
            }
        }
    }

    static void forms() {
        User ann = new User("ann", 0), bob = new User("bob", 0);
        try (var client = settings.connect()) {
            var users = client.map("map", String.class, User.class, Option.pinned(true));
            assert !users.compareAndSet("a", bob, bob) && !users.compareAndSet("none", ann, bob);
            assert users.async().compareAndSet("a", ann, bob).join() && users.remove("b", Option.value(ann));
            assert !users.remove("c", Option.value(ann), Option.revision(1));
            client.transact(users.step().put("d", bob), users.step().compareAndSet("c", ann, bob));
            assert client.value("value", User.class).compareAndSet(ann, bob);
            var texts = client.map("plain", String.class, String.class);
            assert texts.compareAndSet("date", "2030-01-02T00:00:00Z", "");
            var list = client.list("list", User.class);
            assert list.index(ann, Option.start(1)).get() == 2 && list.remove(ann);
            List<Check<String, User>> checks =
                List.of(Check.of("a", Option.value(ann)), Check.of("b", Option.value(ann)));
            var kv = client.kv("kv", String.class, User.class);
            assert kv.transact(checks, List.of(), List.of()).held();
            var large = client.map("large", String.class, User.class).step();
            var steps = Stream.of("a", "b", "c").map(key -> large.compareAndSet(key, ann, bob)).toList();
            var refused = client.transactAsync(steps).handle((results, error) -> error).join();
            assert refused instanceof TooLargeException : refused;
        }
    }

    static void reach() throws Exception {
        try (var client = settings.connect()) {
            System.out.println("ready");
            System.in.read();
            var error = client.async().reach().handle((none, failure) -> failure).join();
            assert error instanceof UnavailableException;
        }
    }

    static void context() {
        try (var expired = Context.current().withCancellation()) {
            expired.cancel(null);
            expired.run(() -> {
                try (var client = settings.connect()) {
                    var map = client.map("map", Long.class, Long.class);
                    var watch = map.watch();
                    map.put(1L, 2L);
                    assert map.keys().toList().equals(List.of(1L)) && watch.next().value() == 2;
                }
            });
        }
    }

    /** Callbacks that wait take few threads, and hold up no lease and no plain future. */
    static void crowd() throws Exception {
        try (var client = settings.connect()) {
            var map = client.map("map", Long.class, Long.class);
            var queue = client.queue("queue", Long.class);
            var gate = new Semaphore(0);
            var futures = new ArrayList<CompletableFuture<?>>();
            for (long n = 0; n < 300; n++) {
                futures.add(queue.async().take().thenRun(() -> {
                    gate.acquireUninterruptibly();
                    var nested = map.async().size().thenCompose(size -> map.async().get(size));
                    CompletableFuture.allOf(nested, map.async().size()).join();
                }));
                map.watch(Option.key(n)).listen(event -> {});
            }
            queue.offerMany(LongStream.range(0, 300).boxed().toList());
            while (queue.size() > 0) Thread.onSpinWait();
            var late = client.lock("late").async().acquire().thenApply(grant -> grant);
            var task = client.workQueue("jobs", Long.class);
            task.async().submit(1L).join();
            var brief = task.take();
            var lost = new CompletableFuture<Void>();
            brief.onLost(() -> lost.complete(null));
            brief.extend(TIMEOUT.multipliedBy(2)); // By then, a lease that nothing renews has ended.
            lost.join();
            gate.release(300);
            futures.forEach(CompletableFuture::join);
            assert late.join().isValid();
            assert ManagementFactory.getThreadMXBean().getPeakThreadCount() < 120;
        }
    }

    static void order() {
        var one = Executors.newSingleThreadExecutor();
        try (var client = settings.executor(one).connect()) {
            var counter = client.counter("counter");
            var gate = new Semaphore(0);
            one.execute(gate::acquireUninterruptibly); // So that no callback runs on this thread.
            var completed = new ConcurrentLinkedQueue<Long>();
            var futures = new ArrayList<CompletableFuture<?>>();
            for (int n = 0; n < 2000; n++) futures.add(counter.async().add(1).thenAccept(completed::add));
            gate.release();
            futures.forEach(CompletableFuture::join);
            assert List.copyOf(completed).equals(LongStream.rangeClosed(1, 2000).boxed().toList());
            var map = client.map("map", Long.class, Long.class).async();
            var reads = new ArrayList<CompletableFuture<Long>>();
            for (long n = 0; n < 200; n += 4) {
                map.putMany(Map.of(0L, n, 1L, n));
                map.compareAndSet(0L, n, n + 1);
                map.increment(0L);
                reads.add(map.get(0L).thenApply(found -> found.get() % 4));
            }
            assert reads.stream().allMatch(read -> read.join() == 2);
            var jobs = client.workQueue("jobs", Long.class);
            var sorted = client.sortedMap("sorted", Long.class, Long.class);
            var list = client.list("list", Long.class);
            for (long n = 0; n < 40; n++) {
                list.async().append(n);
                assert list.slice().toList().contains(n);
                sorted.async().put(2 * n + 1, n);
                assert sorted.ceiling(2 * n).isPresent();
                jobs.submit(n);
                var task = jobs.take();
                var next = jobs.async().submit(n);
                task.async().complete().join();
                assert next.isDone();
            }
        } finally {
            one.shutdown();
        }
    }

    static void executors() {
        Executor refusing = task -> { throw new RejectedExecutionException(); };
        for (Executor executor : List.of(refusing, Runnable::run)) {
            try (var client = settings.executor(executor).connect()) {
                var counter = client.counter("counter");
                var never = client.queue("empty", Long.class).async();
                assert counter.async().add(1).thenApply(n -> n < counter.async().add(1).join()
                    && never.take().completeOnTimeout(-1L, 1, TimeUnit.MILLISECONDS).join() == -1).join();
            }
        }
    }

    /** The test gives it 10 MB of direct memory, and stops the node for a moment once it has printed. */
    static void burst() throws Exception {
        try (var client = settings.sessionTimeout(Duration.ofMinutes(1)).connect()) {
            var map = client.map("map", Long.class, byte[].class).async();
            System.out.println("ready");
            System.in.read();
            var puts = LongStream.range(0, 300).mapToObj(n -> map.put(n, new byte[100_000])).toList();
            client.counter("probe").async().get(Option.timeout(TIMEOUT)).exceptionally(late -> 0L).join();
            System.out.println("sent");
            puts.forEach(CompletableFuture::join);
        }
    }

    /** The test's library moves the clocks once these files exist. */
    static void clocks() throws Exception {
        try (var client = settings.connect(); var grant = client.lock("lock").acquire()) {
            Files.createFile(Path.of("set"));
            assert grant.isValid();
            Files.createFile(Path.of("suspended"));
            assert !grant.isValid();
        }
    }
}
