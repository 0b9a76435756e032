// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Consumer;

/**
 * A work queue, which distributes tasks to workers. Each task is assigned to one worker at a time,
 * until a worker completes it.
 *
 * <p>A worker holds a task under its client's lease. The client renews the lease for as long as it
 * runs. If the worker dies, freezes or is partitioned from the cluster, the lease ends and the next
 * worker gets the task. The previous worker cannot complete it any more. So a task runs **at least
 * once**: it may run twice if a worker is lost before the cluster knows that the task is done.
 * <code>task.token</code> is a fencing token: send it along with changes outside the cluster, and
 * reject lower tokens for the same task there.
 *
 * <p>Workers get tasks with a higher <code>priority</code> first, and those of equal priority in the
 * order in which they were submitted. A task that is returned takes its old place. A task that keeps
 * failing moves behind the ready tasks of the same priority. From its third attempt on, that happens
 * whenever its retry delay or its timeout ends. It also happens after the task has lost ten workers.
 * A task's <code>lane</code> and <code>sequence</code> change this order: see <code>submit</code>.
 *
 * <p><code>attempts</code> (at least 1) limits how often a task may fail, if it is given when the
 * queue is created. After that many failures, the task becomes a dead letter:
 * <code>deadLetters</code> lists them, and <code>retry</code> queues one again. Without
 * <code>attempts</code>, a task is tried until a worker completes it. A handle without
 * <code>attempts</code> uses the queue as it is. Pass <code>attempts</code> in every program, because
 * the first write creates the queue, even if that write is a worker's <code>take</code>.
 * <code>configure</code> changes the limit.
 *
 * <p>An attempt does not count as failed if its worker is stopped, killed or partitioned. But a task
 * may crash its workers: if <code>attempts</code> is given, a task that has lost 10 workers is a dead
 * letter, too, and its <code>reason</code> says so. Workers that are lost within half a session
 * timeout count as one. A task that has lost two workers runs apart from other such tasks, so that it
 * does not take them with it. A worker gets at most 64 of them at once, then 16 and 4 after further
 * losses, and only one from the fifth loss on.
 *
 * <p>A task can be any value that a map accepts. Every call waits for the cluster and fails with
 * <code>QuorateError</code> if that fails. <code>read</code> sets the consistency level of a read;
 * the default is the handle's.
 */
public final class DistributedWorkQueue<V> {
    private final Codec<V> v;
    final Request.Target target;

    DistributedWorkQueue(Request.Target target, Codec<V> v) {
        this.v = v;
        this.target = target;
    }

    /**
     * Adds a task and returns its id. The task becomes available to workers after <code>delay</code>
     * seconds. Time during which the cluster is down does not count toward the delay.
     *
     * <p>With <code>ttl</code>, the task is removed if it is still waiting for a worker that many seconds
     * from now; watches report <code>expired</code>. The task never expires early, but a worker may still
     * get it slightly after its expiry time. An assigned task and a dead letter do not expire. If an
     * assigned task returns to the queue after its expiry time, it is removed.
     *
     * <p>Within a priority, each <code>lane</code> that has a ready task gets a turn in rotation. Tasks
     * without a lane form one lane. <code>setLaneLimits</code> limits each lane.
     *
     * <p>The tasks of a <code>sequence</code> run one at a time, in the order of their submission,
     * whatever their lanes and priorities. The names of lanes and sequences have up to 255 bytes.
     *
     * <p>While a task with the same <code>key</code> waits, the call adds nothing, and returns that
     * task's id. If that task is running, the call adds one task, which waits for it as in a sequence.
     *
     * <p>With <code>keepResult</code>, the queue keeps the task's outcome for that many seconds after its
     * end, for <code>result</code>. A duplicate of a waiting task can lengthen that time.
     *
     * @param options <code>priority</code> (Long), <code>delay</code> (Duration), <code>ttl</code>
     * (Duration), <code>key</code> (String), <code>lane</code> (String), <code>sequence</code> (String),
     * <code>keepResult</code> (Duration), <code>timeout</code>
     */
    public long submit(V value, Option... options) {
        return step().submit(value, options).call();
    }

    /**
     * Adds a task for each value and returns their ids. The tasks are sent in commands of up to 200 tasks
     * and 1 MiB. Each command is atomic. The options are those of <code>submit</code>.
     *
     * @param options <code>priority</code> (Long), <code>delay</code> (Duration), <code>ttl</code>
     * (Duration), <code>lane</code> (String), <code>sequence</code> (String), <code>keepResult</code>
     * (Duration), <code>timeout</code>
     */
    public List<Long> submitMany(Collection<? extends V> values, Option... options) {
        return step().submitMany(values, options).call();
    }

    /**
     * Waits for a task and returns it. Waiting workers are served in the order of their calls.
     *
     * <p>After <code>limit</code> seconds another worker gets the task, even if this one is alive, unless
     * the task is finished or <code>extend</code> was called. Use <code>limit</code> for work that may
     * hang. <code>retryMax</code> sets that maximum, and lets a given <code>retryIn</code> double too.
     * Such growing pauses are shortened by up to a quarter at random, so that tasks that failed together
     * do not return together. Lost workers do not lengthen a pause. Lower priorities run only during
     * pauses, so set <code>attempts</code> if <code>retryIn</code> is short. With <code>retryIn=0</code>,
     * a task keeps its place even after its third attempt.
     *
     * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
     * many workers wait. A cancelled call leaves the queue as it was. Cancelling may take up to a second.
     *
     * @param options <code>limit</code> (Duration), <code>timeout</code>
     */
    public Task<V> take(Option... options) {
        return step().take(options).call();
    }

    /**
     * Takes a task without waiting. Returns nothing if no task is ready, if other workers wait, or if a
     * pause or the limits permit none. The arguments are those of <code>take</code>.
     *
     * @param options <code>limit</code> (Duration), <code>timeout</code>
     */
    public Optional<Task<V>> tryTake(Option... options) {
        return step().tryTake(options).call();
    }

    /**
     * Waits for a task like <code>take</code>, and then also takes further tasks that are ready. Returns
     * up to <code>n</code> tasks in queue order. One call returns at most 100 tasks and about 256 KiB.
     *
     * @param options <code>limit</code> (Duration), <code>timeout</code>
     */
    public List<Task<V>> takeMany(long n, Option... options) {
        return step().takeMany(n, options).call();
    }

    /**
     * Completes tasks that this client took from this queue, up to 100 in one round trip. Returns for
     * each task whether it was completed; see <code>complete</code>. Throws InvalidArgumentException for
     * a task of another queue or client.
     *
     * @param tasks The field <code>held</code> of each Task.
     *
     * @param options <code>timeout</code>
     */
    public List<Boolean> completeMany(Collection<? extends Held> tasks, Option... options) {
        return step().completeMany(tasks, options).call();
    }

    /**
     * Changes how often a task may fail, for all clients. 0 means no limit. The limit applies to each
     * task from its next failure on. Dead letters stay until you <code>retry</code> them.
     *
     * <p>Handles that were opened with the new value, or with a previous value, keep working.
     *
     * @param options <code>timeout</code>
     */
    public void configure(long attempts, Option... options) {
        step().configure(attempts, options).call();
    }

    /**
     * Limits how many tasks all workers together get from now on. A limit that the call does not name
     * stays as it is, and -1 removes one.
     *
     * <p><code>rate</code> tasks start in <code>per</code>, at even intervals. After an idle time,
     * <code>burst</code> tasks may start together. Workers have at most <code>running</code> tasks at
     * once. Setting the same rate again does not reset the rate limiter.
     *
     * @param options <code>rate</code> (Long), <code>per</code> (Duration), <code>burst</code> (Long),
     * <code>running</code> (Long), <code>timeout</code>
     */
    public void setLimits(Option... options) {
        step().setLimits(options).call();
    }

    /**
     * Returns the queue's limits, as set by <code>setLimits</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public WorkLimits limits(Option... options) {
        return step().limits(options).call();
    }

    /**
     * Like <code>setLimits</code>, but limits each lane separately, also that of the tasks without a
     * lane. A lane at its limit delays no other.
     *
     * <p>With <code>lane</code>, the call sets that lane's own limits, which replace the general ones.
     * Where it has no <code>rate</code> or no <code>running</code> of its own, the general one applies.
     * <code>running=0</code> stops a lane.
     *
     * @param options <code>lane</code> (String), <code>rate</code> (Long), <code>per</code> (Duration),
     * <code>burst</code> (Long), <code>running</code> (Long), <code>timeout</code>
     */
    public void setLaneLimits(Option... options) {
        step().setLaneLimits(options).call();
    }

    /**
     * Returns the limits that apply to a lane. Without <code>lane</code>, returns the general ones.
     *
     * @param options <code>lane</code> (String), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public WorkLimits laneLimits(Option... options) {
        return step().laneLimits(options).call();
    }

    /**
     * Returns the <code>n</code> named lanes that have the most tasks, without counting dead letters. It
     * takes one round trip for each 1,000 lanes of the queue.
     *
     * @param options <code>n</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public List<LaneStats> busiestLanes(Option... options) {
        return step().busiestLanes(options).call();
    }

    /**
     * Gives workers no further task until <code>resume</code>. They keep the tasks that they have.
     * Submissions, delays and times to live continue, and the limits stay.
     *
     * @param options <code>timeout</code>
     */
    public void pause(Option... options) {
        step().pause(options).call();
    }

    /**
     * Ends a <code>pause</code>.
     *
     * @param options <code>timeout</code>
     */
    public void resume(Option... options) {
        step().resume(options).call();
    }

    /**
     * Waits until a task that was submitted with <code>keepResult</code> is completed, and returns its
     * result. Throws TaskFailedException if the task is a dead letter, has expired or was removed. Throws
     * NotFoundException at once if the id is unknown, if the task has no <code>keepResult</code>, or if
     * that time is over.
     *
     * @param options <code>timeout</code>
     */
    public V result(long id, Option... options) {
        return step().result(id, options).call();
    }

    /**
     * Makes a dead letter or a delayed task ready at once. The task's attempt count is reset, and its
     * time to live is removed. A dead letter goes to the end of its sequence, and behind the tasks that
     * have its key. Returns false if the task is neither dead nor delayed.
     *
     * @param options <code>timeout</code>
     */
    public boolean retry(long id, Option... options) {
        return step().retry(id, options).call();
    }

    /**
     * Removes a task in any state. Returns false if there is no such task.
     *
     * <p>A worker that has the task loses it: see <code>Task</code>.
     *
     * @param options <code>timeout</code>
     */
    public boolean remove(long id, Option... options) {
        return step().remove(id, options).call();
    }

    /**
     * Returns a task's value and state, or nothing if there is no such task, for example because it is
     * completed.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<TaskInfo<V>> get(long id, Option... options) {
        return step().get(id, options).call();
    }

    /**
     * Returns the numbers of tasks by state and of waiting workers, and whether the queue is paused.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public WorkStats stats(Option... options) {
        return step().stats(options).call();
    }

    /**
     * Returns the number of tasks that are not completed, without the dead letters.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Removes all tasks at once, also those that workers have, and the dead letters. Returns nothing. It
     * interrupts no worker, and keeps the results of earlier tasks.
     *
     * <p>With <code>waitingOnly</code> it removes only ready, delayed and blocked tasks, and returns
     * their number. That takes one round trip per 100 tasks. Workers may take some of those tasks
     * meanwhile, and tasks that are submitted meanwhile stay.
     *
     * @param options <code>waitingOnly</code> (Boolean), <code>timeout</code>
     */
    public Optional<Long> clear(Option... options) {
        return step().clear(options).call();
    }

    /**
     * Iterates over all tasks by id, dead letters included. Each page of up to 1,000 tasks and 256 KiB is
     * read atomically.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<TaskInfo<V>> tasks(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.WorkQueueService/Tasks", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofTaskInfo(v)));
    }

    /**
     * Iterates over the dead letters, the tasks that are no longer retried, like <code>tasks</code>.
     *
     * <p>A dead letter has no error text if its last attempt lost its worker. Read the worker's log then.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<TaskInfo<V>> deadLetters(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.WorkQueueService/DeadLetters", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofTaskInfo(v)));
    }

    /**
     * Watches the changes from now on. A <code>put</code> event means that a task was submitted, and
     * <code>removed</code> that it was completed or removed. <code>returned</code> means that a task is
     * waiting again, after an attempt or a <code>retry</code>. <code>died</code> means that it became a
     * dead letter, and <code>expired</code> that its time to live ended. <code>cleared</code> means that
     * all tasks were removed. An event's key is the task's id. The options are those of
     * <code>watch</code>.
     *
     * @param options <code>position</code> (String), <code>initial</code> (Boolean),
     * <code>previous</code> (Boolean), <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<WorkQueueEvent<V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.WorkQueueService/Watch", Request.Mode.READ, options)
            .option(2, Codec.STR, "position")
            .option(3, Codec.BOOL, "initial")
            .option(4, Codec.BOOL, "previous")
            .option(5, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofWorkQueueEvent(v)), 2, 2, 2, 3);
    }

    /**
     * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
     *
     * @param options <code>timeout</code>
     */
    public boolean exists(Option... options) {
        return step().exists(options).call();
    }

    /**
     * Deletes the primitive and its contents. Returns whether this call did it.
     *
     * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
     * grant until those holders have released theirs. The deletion of a map or a group waits for those
     * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
     * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
     * background. Throws TypeMismatchException if the name has another type.
     *
     * @param options <code>timeout</code>
     */
    public boolean delete(Option... options) {
        return step().delete(options).call();
    }

    /**
     * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
     * exist.
     *
     * @param options <code>timeout</code>
     */
    public Optional<String> position(Option... options) {
        return step().position(options).call();
    }

    /**
     * Passes each task to the worker, until an interrupt or an error ends that with an exception. It outlasts
     * lost sessions. A task is completed when the worker returns. If the worker throws, that is logged, and the
     * task is tried again after {@code retryIn}; an {@code Error} also ends this call. The pause doubles with
     * each failure, up to a minute, and is cut by a random share of up to a quarter. A {@code retryIn} of a
     * minute or more is exact. The worker may also end the task itself: to store a result, to choose the pause,
     * or to retry later without using an attempt.
     *
     * <p>The options are {@link Option#concurrency} and those of {@code takeMany}. With {@code concurrency}, up
     * to that many tasks run at once, each in a virtual thread that is interrupted if its task is lost or
     * removed. One request takes tasks for all free slots, and one completes all that have finished meanwhile.
     * An interrupt of the calling thread interrupts all workers. The call always waits for them before it ends.
     *
     * <p>Without {@code concurrency}, the calling thread runs one task after another. Do not interrupt it from a
     * task's {@code onLost}: one late task would end this call. Check {@code isValid} instead.
     *
     * <p>The task of an interrupted worker returns to its queue, and uses no attempt. So a worker that
     * catches {@code InterruptedException} must restore the flag, or throw an exception with that cause.
     */
    public void work(Duration retryIn, Consumer<Task<V>> worker, Option... options) {
        work(retryIn, worker, new CompletableFuture<>(), options);
    }

    /**
     * Like the other {@code work}, but returns once {@code stop} has ended in any way. The workers first finish
     * the tasks that they have.
     */
    public void work(Duration retryIn, Consumer<Task<V>> worker, CompletionStage<?> stop, Option... options) {
        new Working<>(this, retryIn, worker, options).runUntil(stop);
    }

    /** Like the other {@code result}, for a result whose class is not that of the tasks. */
    public <R> R result(long id, Class<R> type, Option... options) {
        return new DistributedWorkQueue<R>(target, target.link().values.codec(type, false)).result(id, options);
    }

    /**
     * The same calls, with futures for their results.
     */
    public Async async() {
        return new Async();
    }

    /**
     * The same calls, with futures for their results.
     */
    public final class Async {
        private Async() {}

        /**
         * Adds a task and returns its id. The task becomes available to workers after <code>delay</code>
         * seconds. Time during which the cluster is down does not count toward the delay.
         *
         * <p>With <code>ttl</code>, the task is removed if it is still waiting for a worker that many seconds
         * from now; watches report <code>expired</code>. The task never expires early, but a worker may still
         * get it slightly after its expiry time. An assigned task and a dead letter do not expire. If an
         * assigned task returns to the queue after its expiry time, it is removed.
         *
         * <p>Within a priority, each <code>lane</code> that has a ready task gets a turn in rotation. Tasks
         * without a lane form one lane. <code>setLaneLimits</code> limits each lane.
         *
         * <p>The tasks of a <code>sequence</code> run one at a time, in the order of their submission,
         * whatever their lanes and priorities. The names of lanes and sequences have up to 255 bytes.
         *
         * <p>While a task with the same <code>key</code> waits, the call adds nothing, and returns that
         * task's id. If that task is running, the call adds one task, which waits for it as in a sequence.
         *
         * <p>With <code>keepResult</code>, the queue keeps the task's outcome for that many seconds after its
         * end, for <code>result</code>. A duplicate of a waiting task can lengthen that time.
         *
         * @param options <code>priority</code> (Long), <code>delay</code> (Duration), <code>ttl</code>
         * (Duration), <code>key</code> (String), <code>lane</code> (String), <code>sequence</code> (String),
         * <code>keepResult</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Long> submit(V value, Option... options) {
            return step().submit(value, options).start();
        }

        /**
         * Adds a task for each value and returns their ids. The tasks are sent in commands of up to 200 tasks
         * and 1 MiB. Each command is atomic. The options are those of <code>submit</code>.
         *
         * @param options <code>priority</code> (Long), <code>delay</code> (Duration), <code>ttl</code>
         * (Duration), <code>lane</code> (String), <code>sequence</code> (String), <code>keepResult</code>
         * (Duration), <code>timeout</code>
         */
        public CompletableFuture<List<Long>> submitMany(Collection<? extends V> values, Option... options) {
            return step().submitMany(values, options).start();
        }

        /**
         * Waits for a task and returns it. Waiting workers are served in the order of their calls.
         *
         * <p>After <code>limit</code> seconds another worker gets the task, even if this one is alive, unless
         * the task is finished or <code>extend</code> was called. Use <code>limit</code> for work that may
         * hang. <code>retryMax</code> sets that maximum, and lets a given <code>retryIn</code> double too.
         * Such growing pauses are shortened by up to a quarter at random, so that tasks that failed together
         * do not return together. Lost workers do not lengthen a pause. Lower priorities run only during
         * pauses, so set <code>attempts</code> if <code>retryIn</code> is short. With <code>retryIn=0</code>,
         * a task keeps its place even after its third attempt.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many workers wait. A cancelled call leaves the queue as it was. Cancelling may take up to a second.
         *
         * @param options <code>limit</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Task<V>> take(Option... options) {
            return step().take(options).start();
        }

        /**
         * Takes a task without waiting. Returns nothing if no task is ready, if other workers wait, or if a
         * pause or the limits permit none. The arguments are those of <code>take</code>.
         *
         * @param options <code>limit</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Optional<Task<V>>> tryTake(Option... options) {
            return step().tryTake(options).start();
        }

        /**
         * Waits for a task like <code>take</code>, and then also takes further tasks that are ready. Returns
         * up to <code>n</code> tasks in queue order. One call returns at most 100 tasks and about 256 KiB.
         *
         * @param options <code>limit</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<List<Task<V>>> takeMany(long n, Option... options) {
            return step().takeMany(n, options).start();
        }

        /**
         * Completes tasks that this client took from this queue, up to 100 in one round trip. Returns for
         * each task whether it was completed; see <code>complete</code>. Throws InvalidArgumentException for
         * a task of another queue or client.
         *
         * @param tasks The field <code>held</code> of each Task.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<List<Boolean>> completeMany(Collection<? extends Held> tasks, Option... options) {
            return step().completeMany(tasks, options).start();
        }

        /**
         * Changes how often a task may fail, for all clients. 0 means no limit. The limit applies to each
         * task from its next failure on. Dead letters stay until you <code>retry</code> them.
         *
         * <p>Handles that were opened with the new value, or with a previous value, keep working.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> configure(long attempts, Option... options) {
            return step().configure(attempts, options).start();
        }

        /**
         * Limits how many tasks all workers together get from now on. A limit that the call does not name
         * stays as it is, and -1 removes one.
         *
         * <p><code>rate</code> tasks start in <code>per</code>, at even intervals. After an idle time,
         * <code>burst</code> tasks may start together. Workers have at most <code>running</code> tasks at
         * once. Setting the same rate again does not reset the rate limiter.
         *
         * @param options <code>rate</code> (Long), <code>per</code> (Duration), <code>burst</code> (Long),
         * <code>running</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Void> setLimits(Option... options) {
            return step().setLimits(options).start();
        }

        /**
         * Returns the queue's limits, as set by <code>setLimits</code>.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<WorkLimits> limits(Option... options) {
            return step().limits(options).start();
        }

        /**
         * Like <code>setLimits</code>, but limits each lane separately, also that of the tasks without a
         * lane. A lane at its limit delays no other.
         *
         * <p>With <code>lane</code>, the call sets that lane's own limits, which replace the general ones.
         * Where it has no <code>rate</code> or no <code>running</code> of its own, the general one applies.
         * <code>running=0</code> stops a lane.
         *
         * @param options <code>lane</code> (String), <code>rate</code> (Long), <code>per</code> (Duration),
         * <code>burst</code> (Long), <code>running</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Void> setLaneLimits(Option... options) {
            return step().setLaneLimits(options).start();
        }

        /**
         * Returns the limits that apply to a lane. Without <code>lane</code>, returns the general ones.
         *
         * @param options <code>lane</code> (String), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<WorkLimits> laneLimits(Option... options) {
            return step().laneLimits(options).start();
        }

        /**
         * Returns the <code>n</code> named lanes that have the most tasks, without counting dead letters. It
         * takes one round trip for each 1,000 lanes of the queue.
         *
         * @param options <code>n</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<List<LaneStats>> busiestLanes(Option... options) {
            return step().busiestLanes(options).start();
        }

        /**
         * Gives workers no further task until <code>resume</code>. They keep the tasks that they have.
         * Submissions, delays and times to live continue, and the limits stay.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> pause(Option... options) {
            return step().pause(options).start();
        }

        /**
         * Ends a <code>pause</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> resume(Option... options) {
            return step().resume(options).start();
        }

        /**
         * Waits until a task that was submitted with <code>keepResult</code> is completed, and returns its
         * result. Throws TaskFailedException if the task is a dead letter, has expired or was removed. Throws
         * NotFoundException at once if the id is unknown, if the task has no <code>keepResult</code>, or if
         * that time is over.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<V> result(long id, Option... options) {
            return step().result(id, options).start();
        }

        /**
         * Makes a dead letter or a delayed task ready at once. The task's attempt count is reset, and its
         * time to live is removed. A dead letter goes to the end of its sequence, and behind the tasks that
         * have its key. Returns false if the task is neither dead nor delayed.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> retry(long id, Option... options) {
            return step().retry(id, options).start();
        }

        /**
         * Removes a task in any state. Returns false if there is no such task.
         *
         * <p>A worker that has the task loses it: see <code>Task</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> remove(long id, Option... options) {
            return step().remove(id, options).start();
        }

        /**
         * Returns a task's value and state, or nothing if there is no such task, for example because it is
         * completed.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<TaskInfo<V>>> get(long id, Option... options) {
            return step().get(id, options).start();
        }

        /**
         * Returns the numbers of tasks by state and of waiting workers, and whether the queue is paused.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<WorkStats> stats(Option... options) {
            return step().stats(options).start();
        }

        /**
         * Returns the number of tasks that are not completed, without the dead letters.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Removes all tasks at once, also those that workers have, and the dead letters. Returns nothing. It
         * interrupts no worker, and keeps the results of earlier tasks.
         *
         * <p>With <code>waitingOnly</code> it removes only ready, delayed and blocked tasks, and returns
         * their number. That takes one round trip per 100 tasks. Workers may take some of those tasks
         * meanwhile, and tasks that are submitted meanwhile stay.
         *
         * @param options <code>waitingOnly</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Optional<Long>> clear(Option... options) {
            return step().clear(options).start();
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> exists(Option... options) {
            return step().exists(options).start();
        }

        /**
         * Deletes the primitive and its contents. Returns whether this call did it.
         *
         * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
         * grant until those holders have released theirs. The deletion of a map or a group waits for those
         * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
         * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
         * background. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> delete(Option... options) {
            return step().delete(options).start();
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<String>> position(Option... options) {
            return step().position(options).start();
        }
    }

    /**
     * The same calls, as steps of a transaction. It refuses those that wait.
     */
    public Steps step() {
        return new Steps();
    }

    /**
     * The same calls, as steps of a transaction. It refuses those that wait.
     */
    public final class Steps {
        private Steps() {}

        /**
         * Adds a task and returns its id. The task becomes available to workers after <code>delay</code>
         * seconds. Time during which the cluster is down does not count toward the delay.
         *
         * <p>With <code>ttl</code>, the task is removed if it is still waiting for a worker that many seconds
         * from now; watches report <code>expired</code>. The task never expires early, but a worker may still
         * get it slightly after its expiry time. An assigned task and a dead letter do not expire. If an
         * assigned task returns to the queue after its expiry time, it is removed.
         *
         * <p>Within a priority, each <code>lane</code> that has a ready task gets a turn in rotation. Tasks
         * without a lane form one lane. <code>setLaneLimits</code> limits each lane.
         *
         * <p>The tasks of a <code>sequence</code> run one at a time, in the order of their submission,
         * whatever their lanes and priorities. The names of lanes and sequences have up to 255 bytes.
         *
         * <p>While a task with the same <code>key</code> waits, the call adds nothing, and returns that
         * task's id. If that task is running, the call adds one task, which waits for it as in a sequence.
         *
         * <p>With <code>keepResult</code>, the queue keeps the task's outcome for that many seconds after its
         * end, for <code>result</code>. A duplicate of a waiting task can lengthen that time.
         *
         * @param options <code>priority</code> (Long), <code>delay</code> (Duration), <code>ttl</code>
         * (Duration), <code>key</code> (String), <code>lane</code> (String), <code>sequence</code> (String),
         * <code>keepResult</code> (Duration), <code>timeout</code>
         */
        public Step<Long> submit(V value, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Submit", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .option(3, Codec.INT, "priority")
                .option(4, Codec.SECONDS, "delay")
                .option(5, Codec.SECONDS, "ttl")
                .option(6, Codec.STR, "key")
                .optionSince(5, 7, Codec.STR, "lane")
                .optionSince(5, 8, Codec.STR, "sequence")
                .optionSince(5, 9, Codec.SECONDS, "keepResult")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Adds a task for each value and returns their ids. The tasks are sent in commands of up to 200 tasks
         * and 1 MiB. Each command is atomic. The options are those of <code>submit</code>.
         *
         * @param options <code>priority</code> (Long), <code>delay</code> (Duration), <code>ttl</code>
         * (Duration), <code>lane</code> (String), <code>sequence</code> (String), <code>keepResult</code>
         * (Duration), <code>timeout</code>
         */
        public Step<List<Long>> submitMany(Collection<? extends V> values, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/SubmitMany", Request.Mode.WRITE, options)
                .split(2, v, values)
                .option(3, Codec.INT, "priority")
                .option(4, Codec.SECONDS, "delay")
                .option(5, Codec.SECONDS, "ttl")
                .optionSince(5, 6, Codec.STR, "lane")
                .optionSince(5, 7, Codec.STR, "sequence")
                .optionSince(5, 8, Codec.SECONDS, "keepResult")
                .step(in -> in.list(1, Codec.INT));
        }

        /**
         * Waits for a task and returns it. Waiting workers are served in the order of their calls.
         *
         * <p>After <code>limit</code> seconds another worker gets the task, even if this one is alive, unless
         * the task is finished or <code>extend</code> was called. Use <code>limit</code> for work that may
         * hang. <code>retryMax</code> sets that maximum, and lets a given <code>retryIn</code> double too.
         * Such growing pauses are shortened by up to a quarter at random, so that tasks that failed together
         * do not return together. Lost workers do not lengthen a pause. Lower priorities run only during
         * pauses, so set <code>attempts</code> if <code>retryIn</code> is short. With <code>retryIn=0</code>,
         * a task keeps its place even after its third attempt.
         *
         * <p>Throws SessionLostException if the lease is lost while waiting, and OverloadedException if too
         * many workers wait. A cancelled call leaves the queue as it was. Cancelling may take up to a second.
         *
         * @param options <code>limit</code> (Duration), <code>timeout</code>
         */
        public Step<Task<V>> take(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Take", Request.Mode.TAKE, options)
                .option(2, Codec.SECONDS, "limit")
                .turn(Order.Turn.WAIT)
                .grants(8)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> in.one(1, Wire.ofTask(v)));
        }

        /**
         * Takes a task without waiting. Returns nothing if no task is ready, if other workers wait, or if a
         * pause or the limits permit none. The arguments are those of <code>take</code>.
         *
         * @param options <code>limit</code> (Duration), <code>timeout</code>
         */
        public Step<Optional<Task<V>>> tryTake(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/TryTake", Request.Mode.TAKE, options)
                .option(2, Codec.SECONDS, "limit")
                .turn(Order.Turn.WRITE)
                .grants(8)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofTask(v))));
        }

        /**
         * Waits for a task like <code>take</code>, and then also takes further tasks that are ready. Returns
         * up to <code>n</code> tasks in queue order. One call returns at most 100 tasks and about 256 KiB.
         *
         * @param options <code>limit</code> (Duration), <code>timeout</code>
         */
        public Step<List<Task<V>>> takeMany(long n, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/TakeMany", Request.Mode.TAKE, options)
                .put(2, Codec.INT, n, "n")
                .option(3, Codec.SECONDS, "limit")
                .turn(Order.Turn.WAIT)
                .grants(8)
                .repeats(Request.Repeat.PLAIN)
                .step(in -> in.list(1, Wire.ofTask(v)));
        }

        /**
         * Completes tasks that this client took from this queue, up to 100 in one round trip. Returns for
         * each task whether it was completed; see <code>complete</code>. Throws InvalidArgumentException for
         * a task of another queue or client.
         *
         * @param tasks The field <code>held</code> of each Task.
         *
         * @param options <code>timeout</code>
         */
        public Step<List<Boolean>> completeMany(Collection<? extends Held> tasks, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/CompleteMany", Request.Mode.WRITE, options)
                .ends(tasks).split(2, Codec.HELD, tasks)
                .repeats(Request.Repeat.UNKNOWN_IF_FALSE)
                .step(in -> in.list(1, Codec.BOOL));
        }

        /**
         * Changes how often a task may fail, for all clients. 0 means no limit. The limit applies to each
         * task from its next failure on. Dead letters stay until you <code>retry</code> them.
         *
         * <p>Handles that were opened with the new value, or with a previous value, keep working.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> configure(long attempts, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Configure", Request.Mode.WRITE, options)
                .put(2, Codec.INT, attempts, "attempts")
                .step(in -> null);
        }

        /**
         * Limits how many tasks all workers together get from now on. A limit that the call does not name
         * stays as it is, and -1 removes one.
         *
         * <p><code>rate</code> tasks start in <code>per</code>, at even intervals. After an idle time,
         * <code>burst</code> tasks may start together. Workers have at most <code>running</code> tasks at
         * once. Setting the same rate again does not reset the rate limiter.
         *
         * @param options <code>rate</code> (Long), <code>per</code> (Duration), <code>burst</code> (Long),
         * <code>running</code> (Long), <code>timeout</code>
         */
        public Step<Void> setLimits(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/SetLimits", Request.Mode.WRITE, options)
                .option(2, Codec.INT, "rate")
                .option(3, Codec.SECONDS, "per")
                .option(4, Codec.INT, "burst")
                .option(5, Codec.INT, "running")
                .step(in -> null);
        }

        /**
         * Returns the queue's limits, as set by <code>setLimits</code>.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<WorkLimits> limits(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Limits", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Wire.ofWorkLimits()));
        }

        /**
         * Like <code>setLimits</code>, but limits each lane separately, also that of the tasks without a
         * lane. A lane at its limit delays no other.
         *
         * <p>With <code>lane</code>, the call sets that lane's own limits, which replace the general ones.
         * Where it has no <code>rate</code> or no <code>running</code> of its own, the general one applies.
         * <code>running=0</code> stops a lane.
         *
         * @param options <code>lane</code> (String), <code>rate</code> (Long), <code>per</code> (Duration),
         * <code>burst</code> (Long), <code>running</code> (Long), <code>timeout</code>
         */
        public Step<Void> setLaneLimits(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/SetLaneLimits", Request.Mode.WRITE, options)
                .option(2, Codec.STR, "lane")
                .option(3, Codec.INT, "rate")
                .option(4, Codec.SECONDS, "per")
                .option(5, Codec.INT, "burst")
                .option(6, Codec.INT, "running")
                .turn(Order.Turn.WRITE)
                .step(in -> null);
        }

        /**
         * Returns the limits that apply to a lane. Without <code>lane</code>, returns the general ones.
         *
         * @param options <code>lane</code> (String), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<WorkLimits> laneLimits(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/LaneLimits", Request.Mode.READ, options)
                .option(2, Codec.STR, "lane")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Wire.ofWorkLimits()));
        }

        /**
         * Returns the <code>n</code> named lanes that have the most tasks, without counting dead letters. It
         * takes one round trip for each 1,000 lanes of the queue.
         *
         * @param options <code>n</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<List<LaneStats>> busiestLanes(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/BusiestLanes", Request.Mode.READ, options)
                .option(2, Codec.INT, "n")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.list(1, Wire.ofLaneStats()));
        }

        /**
         * Gives workers no further task until <code>resume</code>. They keep the tasks that they have.
         * Submissions, delays and times to live continue, and the limits stay.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> pause(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Pause", Request.Mode.WRITE, options)
                .turn(Order.Turn.WRITE)
                .step(in -> null);
        }

        /**
         * Ends a <code>pause</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> resume(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Resume", Request.Mode.WRITE, options)
                .turn(Order.Turn.WRITE)
                .step(in -> null);
        }

        /**
         * Waits until a task that was submitted with <code>keepResult</code> is completed, and returns its
         * result. Throws TaskFailedException if the task is a dead letter, has expired or was removed. Throws
         * NotFoundException at once if the id is unknown, if the task has no <code>keepResult</code>, or if
         * that time is over.
         *
         * @param options <code>timeout</code>
         */
        public Step<V> result(long id, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Result", Request.Mode.READ, options)
                .put(2, Codec.INT, id, "id")
                .turn(Order.Turn.READ_AND_WAIT)
                .waiting()
                .step(in -> in.one(1, v));
        }

        /**
         * Makes a dead letter or a delayed task ready at once. The task's attempt count is reset, and its
         * time to live is removed. A dead letter goes to the end of its sequence, and behind the tasks that
         * have its key. Returns false if the task is neither dead nor delayed.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> retry(long id, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Retry", Request.Mode.WRITE, options)
                .put(2, Codec.INT, id, "id")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes a task in any state. Returns false if there is no such task.
         *
         * <p>A worker that has the task loses it: see <code>Task</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> remove(long id, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Remove", Request.Mode.WRITE, options)
                .put(2, Codec.INT, id, "id")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a task's value and state, or nothing if there is no such task, for example because it is
         * completed.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<TaskInfo<V>>> get(long id, Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Get", Request.Mode.READ, options)
                .put(2, Codec.INT, id, "id")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofTaskInfo(v))));
        }

        /**
         * Returns the numbers of tasks by state and of waiting workers, and whether the queue is paused.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<WorkStats> stats(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Stats", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Wire.ofWorkStats()));
        }

        /**
         * Returns the number of tasks that are not completed, without the dead letters.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes all tasks at once, also those that workers have, and the dead letters. Returns nothing. It
         * interrupts no worker, and keeps the results of earlier tasks.
         *
         * <p>With <code>waitingOnly</code> it removes only ready, delayed and blocked tasks, and returns
         * their number. That takes one round trip per 100 tasks. Workers may take some of those tasks
         * meanwhile, and tasks that are submitted meanwhile stay.
         *
         * @param options <code>waitingOnly</code> (Boolean), <code>timeout</code>
         */
        public Step<Optional<Long>> clear(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Clear", Request.Mode.WRITE, options)
                .option(2, Codec.BOOL, "waitingOnly")
                .step(in -> Optional.ofNullable(in.optional(1, Codec.INT)));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Exists", Request.Mode.READ, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Deletes the primitive and its contents. Returns whether this call did it.
         *
         * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
         * grant until those holders have released theirs. The deletion of a map or a group waits for those
         * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
         * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
         * background. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> delete(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.WorkQueueService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
