import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.ZooKeeper;

/**
 * One writer, and watchers with a connection each. An operation is a change that reached a watcher. A latency is the
 * time from a write until the last watcher has received it. At a rate, it counts as in bench.runs.fanout.
 */
final class Fanout {
    private static final int WATCHERS = 1000;
    private static final long SETTLE_MS = 60_000;

    private final ZooKeeper writer;
    private final ZookeeperLoad.Shape shape;
    private final int[] had = new int[WATCHERS];

    /** How many watchers have received each change. Changes are numbered from 0. */
    private final List<Integer> counts = new ArrayList<>();

    /** When the last watcher received each change. */
    private final List<Long> arrived = new ArrayList<>();

    Fanout(ZooKeeper writer, ZookeeperLoad.Shape shape) {
        this.writer = writer;
        this.shape = shape;
    }

    String run() throws Exception {
        if (shape.callers() != 1) {
            throw new IllegalArgumentException(
                    "fanout is written by one caller here: only then is a change known by its number");
        }
        // The watchers end with the process. ZooKeeper closes one client at a time, which takes 90 s for all.
        for (int number = 0; number < WATCHERS; number++) {
            int watcher = number;
            ZookeeperLoad.connect(shape, number).addWatch(ZookeeperLoad.path(0), event -> {
                if (event.getType() == EventType.NodeDataChanged) {
                    received(watcher);
                }
            }, AddWatchMode.PERSISTENT);
        }
        if (shape.warmUp() > 0) {
            measure(shape.warmUp());
        }
        ZookeeperLoad.begun();
        return measure(shape.seconds());
    }

    private synchronized void received(int watcher) {
        int number = had[watcher]++;
        if (number == counts.size()) {
            counts.add(0);
        }
        counts.set(number, counts.get(number) + 1);
        if (counts.get(number) == WATCHERS) {
            arrived.add(System.nanoTime());
            notifyAll();
        }
    }

    private synchronized int known() {
        return arrived.size();
    }

    private synchronized void until(int count) throws InterruptedException {
        long deadline = System.nanoTime() + SETTLE_MS * 1_000_000;
        while (arrived.size() < count) {
            long left = (deadline - System.nanoTime()) / 1_000_000;
            if (left <= 0) {
                throw new IllegalStateException("of " + count + " changes only " + arrived.size()
                        + " came to all watchers within " + SETTLE_MS / 1000 + " s");
            }
            wait(left);
        }
    }

    private String measure(double seconds) throws Exception {
        int first = known();
        List<Long> puts = new ArrayList<>();
        double spent = Figures.processorTime();
        Pace pace = new Pace(shape.rate(), seconds);
        byte[] value = shape.value();
        for (long due = pace.next(System.nanoTime()); due != Pace.NONE; due = pace.next(System.nanoTime())) {
            if (System.nanoTime() < due) {
                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(due - System.nanoTime());
                }
                due = System.nanoTime();
            } else if (pace.givesUp(System.nanoTime())) {
                continue;
            }
            writer.setData(ZookeeperLoad.path(0), value, -1);
            puts.add(due);
        }
        until(first + puts.size());
        double elapsed = (System.nanoTime() - pace.began) / 1e9;
        long[] latencies = new long[puts.size()];
        for (int number = 0; number < latencies.length; number++) {
            latencies[number] = arrived.get(first + number) - puts.get(number);
        }
        String givenUp = pace.givenUp.get() == 0 ? "" : ", \"given_up_calls\": " + pace.givenUp.get();
        return new Figures(latencies, latencies.length)
                .json((long) WATCHERS * latencies.length, elapsed, 0, Figures.processorTime() - spent,
                        "\"writes\": " + latencies.length + givenUp);
    }
}
