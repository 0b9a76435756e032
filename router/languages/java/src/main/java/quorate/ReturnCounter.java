package quorate;

import java.util.HashMap;
import java.util.Map;

/**
 * Counts how often a client has closed each task unfinished. A shutdown does that only once, so a high count
 * points to a faulty worker.
 */
final class ReturnCounter {
    private static final int TASKS_MAX = 4096;

    /** Identifies an attempt at a task. Ids repeat among queues, so it includes a hash of the value. */
    private record Attempt(long id, long attempt, int hash) {}

    private final Map<Attempt, Long> counts = new HashMap<>();

    private synchronized long count(Attempt attempt) {
        if (counts.size() > TASKS_MAX) counts.clear();
        return counts.merge(attempt, 1L, Long::sum);
    }

    /** Counts a task's return to its queue, and logs a warning at the 3rd, the 30th, and so on. */
    void note(Task<?> task) {
        long times = count(new Attempt(task.id(), task.attempt(), task.valueHash())), due = 3;
        while (due < times) due *= 10;
        if (times == due) {
            Link.LOG.log(System.Logger.Level.WARNING, "task " + task.id() + " has returned to the head of its "
                + "queue " + times + " times, and may block it: call fail() if its work throws, or use work()");
        }
    }
}
