import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import quorate.*;

/**
 * This program is written for the client of e0cc8e42. If it fails with today's code, fix that code.
 *
 * <p>Its arguments are a job (tour, store or compare) and a namespace. It prints each check that fails.
 */
public class Tour {
    static final Duration HOUR = Duration.ofHours(1);

    record User(int age) {}

    public static void main(String[] args) throws Exception {
        var client = Quorate.builder().namespace(args[1]).name("older").sessionTimeout(Duration.ofSeconds(30))
            .jackson(mapper -> mapper.addMixIn(User.class, Renamed.class)).connect();
        try (client) {
            switch (args[0]) {
                case "tour" -> tour(client);
                case "store" -> Stored.store(client);
                case "compare" -> Stored.compare(client);
                default -> throw new IllegalArgumentException(args[0]);
            }
        }
        same("the state after close", client.state(), Quorate.State.CLOSED);
        fails(ClientClosedException.class, () -> client.counter("sold").get());
        System.out.println("done");
    }

    interface Renamed {
        @com.fasterxml.jackson.annotation.JsonProperty("years")
        int age();
    }

    static void tour(Quorate client) throws Exception {
        client.reach();
        mapAndWatch(client);
        lock(client);
        queue(client);
        workAndTransactions(client);
        async(client);
        // The state is that of the latest ping.
        while (client.state() != Quorate.State.CONNECTED) Thread.sleep(10);
    }

    static void mapAndWatch(Quorate client) {
        var users = client.map("users", String.class, User.class, Option.partitions(1));
        long revision = users.put("alice", new User(1), Option.ttl(HOUR));
        var position = users.position().orElseThrow();
        var untyped = client.map("users", String.class, Object.class);
        same("the program's mapper", ((Map<?, ?>) untyped.get("alice").get()).keySet(), Set.of("years"));
        try (var events = users.watch()) {
            same("ttl", users.ttl("alice").orElseThrow().toMinutes() > 1, true);
            same("entry", users.entry("alice").orElseThrow().revision(), revision);
            same("put if absent", users.putIfAbsent("alice", new User(9)), false);
            same("replace", users.replace("alice", new User(2), revision), true);
            same("compute", users.compute("alice", old -> new User(2 * old.age())), new User(4));
            same("remove", users.remove("alice"), true);
            try (var again = users.watch(Option.position(position))) {
                for (var watch : List.of(events, again)) {
                    var seen = watch.stream().limit(3).map(it -> it.kind() + " " + it.value()).toList();
                    same("events", seen, List.of("put User[age=2]", "put User[age=4]", "removed null"));
                }
            }
        }

        Map<String, User> many = new HashMap<>(), listed = new HashMap<>();
        for (int n = 0; n < 300; n++) many.put("user " + n, new User(n));
        users.putMany(many);
        for (var item : users.items()) listed.put(item.getKey(), item.getValue());
        same("items", listed, many);

        untyped.put("list", List.of());
        same("its bytes", fails(UnreadableException.class, () -> users.get("list")).raw()[0], (byte) 0x80);
        var mismatch = fails(TypeMismatchException.class, () -> client.counter("users").increment());
        same("its advice", List.of(mismatch.kind(), mismatch.retry()), List.of("TypeMismatch", Retry.NEVER));
    }

    static void lock(Quorate client) throws InterruptedException {
        var report = client.lock("report");
        var grant = report.acquire();
        try (grant) {
            same("valid", grant.isValid() && !grant.remaining().isZero(), true);
            same("holder", report.holder().orElseThrow().token(), grant.token());
            fails(TimedOutException.class, () -> report.acquire(Option.timeout(Duration.ofMillis(100))));
        }
        same("a released lease", grant.isValid() || grant.isLost(), false);

        var next = report.tryAcquire().orElseThrow();
        var lost = new CountDownLatch(1);
        next.onLost(lost::countDown);
        same("tokens grow", next.token() > grant.token(), true);
        same("delete", report.delete(), true);
        lost.await();
        same("a lost lease", next.isLost() && !next.isValid(), true);
    }

    static void queue(Quorate client) {
        var orders = client.queue("orders", String.class, Option.capacity(2));
        orders.offerMany(List.of("tea", "milk"));
        same("its advice", fails(QueueFullException.class, () -> orders.offer("rum")).retry(), Retry.SAFE);
        same("take", orders.take(), "tea");
        same("poll", orders.poll(), Optional.of("milk"));
    }

    static void workAndTransactions(Quorate client) {
        var jobs = client.together("shop").workQueue("jobs", String.class);
        var sold = client.together("shop").counter("sold");
        long id = jobs.submit("pack", Option.priority(3));
        try (var first = jobs.take()) {
            same("task", List.of(first.id(), first.priority(), first.value()), List.of(id, 3L, "pack"));
        }
        try (var task = jobs.take(Option.limit(HOUR))) {
            same("extend", task.extend(HOUR), true);
            var unmet = sold.step().compareAndSet(7, 8);
            Runnable refused = () -> client.transact(task.step().complete(), unmet);
            same("its index", fails(NotAppliedException.class, refused).index(), 1L);
            var add = sold.step().add(2);
            same("transact", client.transact(task.step().complete(), add).get(add), 2L);
        }
        same("tasks left", jobs.size(), 0L);
    }

    static void async(Quorate client) throws Exception {
        var letters = client.queue("letters", String.class);
        var taken = letters.async().take();
        // A callback may block on another call.
        var offered = taken.thenAccept(letter -> letters.async().offer(letter + "b").join());
        letters.offer("a");
        offered.get();
        same("a callback", letters.take(), "ab");

        var withdrawn = client.queue("silent", String.class).async().take();
        same("cancel", withdrawn.cancel(true) && withdrawn.isCancelled(), true);
        var failed = client.counter("letters").async().increment();
        same("a failed future", fails(CompletionException.class, failed::join).getCause().getClass(),
            TypeMismatchException.class);

        var add = client.together("shop").counter("sold").step().add(1);
        same("transact", client.transactAsync(List.of(add)).get().get(add), 3L);

        var heard = new LinkedBlockingQueue<String>();
        try (var events = letters.watch()) {
            events.listen(event -> heard.add(event.value()));
            letters.offer("c");
            same("listen", heard.take(), "c");
        }
    }

    static void same(String what, Object got, Object want) {
        if (!Objects.equals(got, want)) System.out.println(what + ": got " + got + ", want " + want);
    }

    static <E extends RuntimeException> E fails(Class<E> kind, Runnable call) {
        try {
            call.run();
        } catch (RuntimeException error) {
            if (kind.isInstance(error)) return kind.cast(error);
            throw error;
        }
        throw new AssertionError("no " + kind.getSimpleName());
    }
}
