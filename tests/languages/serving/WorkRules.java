import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import quorate.*;

/** The rules of {@code work} that test_serving.py cannot see from outside. */
public class WorkRules {
    static void pauses() throws Exception {
        var rule = Class.forName("quorate.Working")
            .getDeclaredMethod("pauseAfter", long.class, Duration.class, double.class);
        rule.setAccessible(true);
        var second = Duration.ofSeconds(1);
        for (var row : Map.of(0, 1000, 2, 4000, 999, 60_000).entrySet()) {
            assert rule.invoke(null, row.getKey(), second, 0).equals(Duration.ofMillis(row.getValue()));
            assert rule.invoke(null, row.getKey(), second, 1).equals(Duration.ofMillis(row.getValue() / 4 * 3));
            assert rule.invoke(null, row.getKey(), Duration.ZERO, 1).equals(Duration.ZERO);
            assert rule.invoke(null, row.getKey(), Quorate.FOREVER, 1).equals(Quorate.FOREVER);
        }
    }

    /** An interrupt reaches all of the workers' threads, and returns their tasks. */
    static void interrupts(Quorate client) {
        var jobs = client.workQueue("crowded", Integer.class, Option.attempts(1));
        jobs.submitMany(List.of(1, 2, 3, 4));
        var caller = Thread.currentThread();
        var started = new AtomicInteger();
        Consumer<Task<Integer>> sleeper = task -> {
            try {
                if (started.incrementAndGet() == 3) caller.interrupt();
                Thread.sleep(Duration.ofDays(1));
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        };
        try {
            jobs.work(Duration.ZERO, sleeper, Option.concurrency(3));
        } catch (CancelledException expected) {
            assert Thread.interrupted();
        }
        assert jobs.takeMany(4).stream().map(Task::attempt).toList().equals(List.of(1L, 1L, 1L, 1L));
    }

    public static void main(String[] arguments) throws Exception {
        pauses();
        try (var client = Quorate.builder().sessionTimeout(Duration.ofMinutes(10)).connect()) {
            interrupts(client);
        }
    }
}
