import java.time.Duration;
import java.util.concurrent.locks.LockSupport;
import quorate.*;

/** Workers in Java. Each argument names a queue: FORM WAY NUMBER. */
public class QueueWorkers {
    static void handle(Task<Long> task, String way) {
        try {
            task.value(); // The bad task is no number.
        } catch (UnreadableException error) {
            throw way.equals("unreadable") ? error : new IllegalStateException(way);
        }
    }

    static void work(DistributedWorkQueue<Long> jobs, String form, String way) {
        if (form.equals("work")) jobs.work(Duration.ofSeconds(1), task -> handle(task, way));
        while (true) {
            try (var task = jobs.take()) {
                try {
                    handle(task, way);
                    task.complete();
                } catch (IllegalStateException error) {
                    if (form.equals("take")) task.fail();
                    else LockSupport.parkNanos(100_000_000);
                }
            }
        }
    }

    public static void main(String[] names) {
        var client = Quorate.connect();
        for (var name : names) {
            var words = name.split(" ");
            new Thread(() -> work(client.workQueue(name, Long.class), words[0], words[1])).start();
        }
    }
}
