import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.LongConsumer;
import java.util.stream.LongStream;
import quorate.*;

/**
 * Runs the scenario that its argument names. It prints "ready" when the test is to cause a fault, and goes on
 * when the test answers with a line.
 */
public class Moves {
    static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));
    static final List<Quorate.State> STATES = new CopyOnWriteArrayList<>();
    static Quorate client;

    public static void main(String[] arguments) throws Exception {
        try (var opened = client = Quorate.connect()) {
            client.reach();
            while (client.state() != Quorate.State.CONNECTED) Thread.sleep(10);
            client.onState(STATES::add);
            Moves.class.getDeclaredMethod(arguments[0]).invoke(null);
        }
    }

    static void fault() {
        System.out.println("ready");
        try {
            if (INPUT.readLine() == null) throw new IllegalStateException("the test has ended");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    static void assertMoved() {
        assert STATES.contains(Quorate.State.SUSPENDED) && !STATES.contains(Quorate.State.LOST) : STATES;
    }

    /** Returns when all that the previous node can have promised has run out. */
    static void outlast(Held... grants) throws InterruptedException {
        Thread.sleep(List.of(grants).stream().mapToLong(it -> it.remaining().toMillis()).max().orElse(0) + 1);
        for (var grant : grants) assert grant.isValid() : grant + " " + STATES;
    }

    static <E> E fails(Class<E> kind, Runnable call) {
        try {
            call.run();
        } catch (RuntimeException error) {
            if (kind.isInstance(error)) return kind.cast(error);
            throw error;
        }
        throw new AssertionError("no " + kind);
    }

    static void connects() { client.reach(); }

    static void holds() throws Exception {
        var election = client.election("leader", String.class);
        var term = election.stand();
        var jobs = client.workQueue("jobs", Long.class);
        jobs.submitMany(List.of(1L, 2L));
        var task = jobs.take();
        var step = jobs.step().tryTake();
        var other = client.transact(step).get(step).orElseThrow();
        fault();
        outlast(term, task, other);
        assert election.leader().orElseThrow().term() == term.token() && term.check();
        assert task.complete();
        client.transact(other.step().complete());
        assert jobs.stats().completed() == 2 && term.resign();
        assertMoved();
    }

    /** The node is frozen when the calls are made, so none has a result. */
    static void unanswered() throws Exception {
        var grant = client.lock("released").acquire();
        var jobs = client.workQueue("jobs", Long.class);
        jobs.submit(1L);
        var task = jobs.take();
        var counter = client.counter("count");
        fault();
        var added = counter.async().increment();
        var released = grant.async().release();
        var completed = task.async().complete();
        var acquired = client.lock("acquired").async().acquire();
        assert added.handle((count, error) -> error instanceof OutcomeUnknownException).join();
        assert released.join() && completed.join() && acquired.join().isValid();
        fault(); // The node wakes up, and finds the calls.
        outlast(acquired.join());
        assert counter.get() == 0 && client.lock("released").holder().isEmpty();
        assertMoved();
    }

    static void waits() throws Exception {
        var held = client.lock("lock").acquire();
        var election = client.election("leader", String.class);
        var term = election.stand();
        var jobs = client.workQueue("jobs", Long.class);
        var group = client.group("group", String.class, Long.class);
        var member = group.join("member");
        var grant = client.lock("lock").async().acquire();
        var next = election.async().stand();
        var task = jobs.async().take();
        var message = member.async().receive();
        while (jobs.stats().waiting() == 0) assert !task.isDone();
        fault();
        client.counter("count").get();
        assert !grant.isDone() && !next.isDone() && !task.isDone() && !message.isDone();
        assert held.release() && term.resign();
        jobs.submit(7L);
        group.async().send("member", 8L);
        assert grant.join().token() > held.token() && next.join().token() > term.token();
        assert task.join().value() == 7 && task.join().attempt() == 1 && task.join().complete();
        assert message.join().value() == 8;
        assertMoved();
    }

    /** Passes 0, 1 and so on to the action, on a thread of its own. Ends with the count. */
    static CompletableFuture<Long> repeat(AtomicBoolean stop, LongConsumer action) {
        return CompletableFuture.supplyAsync(() -> {
            long count = 0;
            while (!stop.get()) action.accept(count++);
            return count;
        }, task -> new Thread(task).start());
    }

    static void calls() {
        var stop = new AtomicBoolean();
        var counter = client.counter("count");
        var open = new ArrayDeque<CompletableFuture<Boolean>>();
        var writer = repeat(stop, n -> {
            open.add(counter.async().increment().thenApply(count -> count == n + 1));
            if (open.size() > 50) assert open.remove().join() : "a write is out of order";
        });
        var queue = client.queue("queue", Long.class);
        var producer = repeat(stop, queue::offer);
        var consumer = CompletableFuture.supplyAsync(() -> {
            var taken = new ArrayList<Long>();
            for (long value; (value = queue.take()) >= 0; ) taken.add(value);
            return taken;
        }, task -> new Thread(task).start());
        var locker = repeat(stop, n -> {
            var grant = client.lock("lock").acquire();
            assert grant.check() && grant.release();
        });
        fault();
        stop.set(true);
        assert open.stream().allMatch(CompletableFuture::join) && writer.join() == counter.get();
        var offered = LongStream.range(0, producer.join()).boxed().toList();
        queue.offer(-1L);
        assert consumer.join().equals(offered) && locker.join() > 0;
        assertMoved();
    }

    /** Waits until a stream that begins now has begun. */
    static void begin(Cursor<?> cursor) {
        assert cursor.poll(Duration.ofSeconds(1)).isEmpty();
    }

    /** The test appends 10 to 19 during the fault, and becomes the leader. */
    static void streams() {
        var log = client.log("log", Long.class);
        log.appendMany(LongStream.range(0, 10).boxed().toList());
        var fresh = log.tail();
        begin(fresh);
        var tail = log.tail(Option.from(0));
        var consumer = log.consume("me");
        for (long n = 0; n < 10; n++) assert tail.next().value() == n;
        for (long n = 0; n < 3; n++) assert consumer.next().value() == n;
        // This thread stays at work on entry 2.
        CompletableFuture.runAsync(consumer::next).join();
        var leaders = client.election("leader", String.class).observe();
        assert leaders.next().leader() == null;
        var quiet = client.election("quiet", String.class).observe();
        assert quiet.next().leader() == null;
        fault();
        for (long n = 10; n < 20; n++) assert tail.next().value() == n && fresh.next().value() == n;
        CompletableFuture.runAsync(() -> {
            for (long n = 4; n < 20; n++) assert consumer.next().value() == n;
            begin(consumer);
        }).join();
        assert log.saved("me").orElseThrow() <= 2;
        assert leaders.next().leader() != null;
        begin(quiet);
    }

    /** During the fault, the test trims one log, and replaces the others by a shorter and a longer one. */
    static void gaps() {
        var cursors = new ArrayList<Cursor<LogEntry<Long>>>();
        for (String name : List.of("trimmed", "shorter", "longer", "caught up")) {
            var log = client.log(name, Long.class);
            log.appendMany(List.of(0L, 1L, 2L));
            for (var cursor : List.of(log.tail(Option.from(0)), log.consume("me"))) {
                for (long n = 0; n < 3; n++) assert cursor.next().value() == n;
                cursors.add(cursor);
            }
        }
        fault();
        for (var cursor : cursors.subList(0, 2)) {
            assert fails(EntriesMissedException.class, cursor::next).index() == 5;
        }
        for (var cursor : cursors.subList(2, 6)) fails(DeletedException.class, cursor::next);
        for (var cursor : cursors.subList(6, 8)) assert cursor.next().index() == 3;
    }

    /** No node is left. */
    static void loses() throws Exception {
        var grant = client.lock("lock").acquire();
        var waiting = client.lock("lock").async().acquire();
        client.counter("count").get();
        fault();
        assert waiting.handle((next, error) -> error instanceof OutcomeUnknownException).join();
        while (!STATES.contains(Quorate.State.LOST)) Thread.sleep(10);
        assert grant.isLost() && !grant.release() && STATES.get(STATES.size() - 2) == Quorate.State.SUSPENDED;
        fault();
        assert client.lock("lock").acquire().token() > grant.token();
    }
}
