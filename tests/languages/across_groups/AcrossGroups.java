import java.util.List;
import java.util.function.IntFunction;
import quorate.*;

/** Does the same as main.go. */
public class AcrossGroups {
    static String outcome(Runnable call) {
        try {
            call.run();
            return "applied";
        } catch (NotAppliedException error) {
            return (error.getCause() == null ? "not applied " : "failed ") + error.index();
        } catch (InvalidArgumentException error) {
            return "invalid";
        }
    }

    public static void main(String[] arguments) {
        try (var client = Quorate.connect(System.getenv("QUORATE_URL"))) {
            var across = Option.acrossGroups(true);
            var accounts = client.map("accounts", String.class, Integer.class).step();
            var count = client.together("shop").counter("done").step().increment();
            var grant = client.lock("billing").acquire();
            var task = client.workQueue("jobs", Integer.class).take();
            IntFunction<List<Step<?>>> transfer = old -> List.of(
                grant.step().check(), task.step().complete(),
                accounts.compareAndSet("alice", old, 7), accounts.put("bob", 3), count);

            var first = outcome(() -> client.transact(transfer.apply(9), across));
            System.out.println(task.isValid() + "\n" + first);
            System.out.println(outcome(() -> client.transact(accounts.put("bob", 0), count)));
            long done = client.transact(transfer.apply(10), across).get(count);
            System.out.println("applied\n" + done + " " + task.isValid());
            var releasing = List.of(grant.step().release(), count);
            System.out.println(outcome(() -> client.transact(releasing, across)));
            var fenced = List.of(accounts.put("bob", 0), grant.step().check());
            System.out.println(outcome(() -> client.transact(fenced, across)));

            var texts = client.map("texts", String.class, String.class);
            var ranks = client.sortedMap("ranks", String.class, Integer.class).step();
            var mode = client.value("mode", Integer.class).step();
            texts.put("a", "text");
            var entry = texts.entry("a").orElseThrow();
            System.out.println(texts.check("a", entry.revision()) + " " + texts.check("a", 0));
            var unchanged = texts.step().check("a", entry.revision());
            var met = List.of(unchanged, ranks.check("a", 0), mode.check(0), mode.set(1));
            System.out.println(outcome(() -> client.transact(met, across)));
            var unmet = List.of(count, unchanged, mode.check(0));
            System.out.println(outcome(() -> client.transact(unmet, across)));
            System.out.println(outcome(() -> client.transact(ranks.check("a", 1))));
            System.out.println(outcome(() -> client.transact(unchanged, texts.step().increment("a"))));
        }
    }
}
