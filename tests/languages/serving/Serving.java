import java.time.Duration;
import java.util.ArrayList;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Phaser;
import quorate.*;

/** Does the same as main.go. */
public class Serving {
    record Receipt(int status) {}

    static final CompletableFuture<Void> STOP = new CompletableFuture<>();

    static void serve(Quorate client, String name) {
        int concurrency = Integer.parseInt(name.split(" ")[1]);
        var all = new Phaser(concurrency);
        client.workQueue(name, String.class).work(Duration.ofMillis(1), task -> {
            System.out.println("%s: starts %d %d %s/%s"
                .formatted(name, task.id(), task.token(), task.lane(), task.sequence()));
            switch (task.value()) {
                case "meet" -> all.arriveAndAwaitAdvance();
                case "fail", "exit" -> throw new IllegalStateException("boom");
                case "result" -> task.complete(Option.result(new Receipt(201)));
                case "snooze" -> task.release(Option.delay(Duration.ofHours(1)));
                case "wait" -> client.latch(name + " gate").await();
                case "hang" -> {
                    try {
                        Thread.sleep(Duration.ofDays(1));
                    } catch (InterruptedException error) {
                        System.out.println(name + ": cancelled " + task.id());
                        client.latch(name + " gate").await();
                        throw new IllegalStateException(error);
                    }
                }
                default -> {}
            }
        }, STOP, Option.concurrency(concurrency));
    }

    static QuorateException errorOf(Runnable call) {
        try {
            call.run();
            return null;
        } catch (QuorateException error) {
            return error;
        }
    }

    static void report(Object outcome) { System.out.println("produce: " + outcome); }

    static void produce(DistributedWorkQueue<String> jobs) {
        var keep = Option.keepResult(Duration.ofHours(1));
        jobs.pause();
        jobs.setLaneLimits(Option.lane("acme"), Option.running(2));
        long good = jobs.submit("result", Option.lane("acme"), Option.sequence("s"), keep);
        long bad = jobs.submit("fail", Option.sequence("s"), keep);
        var stats = jobs.stats();
        report(stats.paused() + " " + stats.ready() + " " + stats.blocked());
        report(jobs.laneLimits(Option.lane("acme")).running());
        jobs.resume();
        report(jobs.result(good, Receipt.class).status());
        var failure = errorOf(() -> jobs.result(bad));
        report(failure instanceof TaskFailedException && failure.getMessage().contains("boom"));
        report(errorOf(() -> jobs.result(999)) instanceof NotFoundException);
        var refusal = errorOf(() -> jobs.work(Duration.ZERO, null, Option.concurrency(0)));
        report(refusal instanceof InvalidArgumentException);
    }

    public static void main(String[] names) throws Exception {
        var client = Quorate.builder().sessionTimeout(Duration.ofMinutes(10)).connect();
        var threads = new ArrayList<Thread>();
        for (var name : names) {
            threads.add(Thread.ofPlatform().start(() -> {
                if (name.equals("produce")) produce(client.workQueue("produced 2", String.class));
                else serve(client, name);
            }));
        }
        System.in.readAllBytes();
        STOP.complete(null);
        System.out.println("main: stopping");
        for (var thread : threads) thread.join();
    }
}
