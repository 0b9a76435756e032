import java.time.Duration;
import java.util.List;
import java.util.Map;
import quorate.Option;
import quorate.Quorate;
import quorate.UpgradeNeededException;

/** Does the same as main.go. */
public class NewOptions {
    static void report(Runnable call) {
        try {
            call.run();
            System.out.println("applied");
        } catch (UpgradeNeededException error) {
            System.out.println("refused");
        }
    }

    public static void main(String[] arguments) {
        try (var client = Quorate.connect(System.getenv("QUORATE_URL"))) {
            var m = client.map("m", String.class, Object.class, Option.pinned(true));
            var ttl = Option.ttl(Duration.ofHours(1));
            m.put("old", List.of(1), ttl);
            report(() -> m.increment("single", ttl));
            report(() -> m.compareAndSet("old", List.of(1), 2, Option.keepLifetime(true)));
            report(() -> m.putMany(Map.of("many", 1), Option.session(true)));
            report(() -> client.transact(List.of(m.step().increment("step", ttl), m.step().put("other", 1))));
            System.out.println(m.size());

            var jobs = client.workQueue("jobs", Integer.class, Option.attempts(1));
            jobs.submit(1);
            jobs.take().fail(Option.error("caf\ud800" + "x".repeat(3 << 20)));
            jobs.submit(2);
            jobs.work(Duration.ZERO, task -> { throw new AssertionError("boom"); });
        } catch (AssertionError error) {
            System.out.println(error.getMessage());
        }
    }
}
