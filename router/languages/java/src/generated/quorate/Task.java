// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * A task that is assigned to this worker. The worker keeps it until it finishes the task or loses its
 * lease.
 *
 * <p>If the call that took the task had to wait, the client does not know exactly when the timeout
 * began. It assumes that the answer took at most a tenth of the timeout to arrive. After
 * <code>extend</code>, no such estimate is needed.
 *
 * <p>An error that looks like a shutdown uses no attempt, so its task can stop one worker after
 * another. Such errors are <code>sys.exit(0)</code> and your own subclasses of
 * <code>BaseException</code>. <code>sys.exit</code> with an error code fails the attempt, like any
 * other error.
 *
 * <p>If a timeout cancels a transaction with the step <code>task.complete</code>, <code>lost</code>
 * can be true although the transaction took effect. Read what it wrote to find out.
 */
public final class Task<V> extends Held {
    private final Codec<V> v;
    private final Fields fields;

    Task(Fields in, Codec<V> v) {
        super(in.session, in.one(1, Codec.INT), in.one(2, Codec.INT), in.one(8, Codec.BYTES));
        fields = in;
        this.v = v;
    }

    /**
     * The fencing token, higher than all earlier ones. Send it with each request to the guarded resource,
     * which must reject lower tokens: a client may be paused and act after its lease was lost.
     */
    public long token() {
        return fields.decode(in -> in.one(3, Codec.INT));
    }

    /**
     * The task's number, which <code>submit</code> returned.
     */
    public long id() {
        return fields.decode(in -> in.one(4, Codec.INT));
    }

    /**
     * The number of this attempt, starting at 1. Attempts whose worker was lost count too, so it can
     * exceed the queue's <code>attempts</code>.
     */
    public long attempt() {
        return fields.decode(in -> in.one(5, Codec.INT));
    }

    /**
     * How many earlier attempts have failed or timed out. Attempts whose worker was lost do not count.
     */
    public long failures() {
        return fields.decode(in -> in.one(9, Codec.INT));
    }

    /**
     * The lane that the task was submitted with; empty if it has none.
     */
    public String lane() {
        return fields.decode(in -> in.one(10, Codec.STR));
    }

    /**
     * The sequence that the task was submitted with; empty if it has none.
     */
    public String sequence() {
        return fields.decode(in -> in.one(11, Codec.STR));
    }

    /**
     * Whether the queue keeps the task's result.
     */
    public boolean keepsResult() {
        return fields.decode(in -> in.one(12, Codec.BOOL));
    }

    /**
     * Whether the queue or any of its lanes had a limit when the task was taken. If so, a worker should
     * take only tasks that it can start at once. It is always true until <code>quorate cluster
     * upgrade</code>.
     */
    public boolean isLimited() {
        return fields.decode(in -> in.one(13, Codec.BOOL));
    }

    /**
     * The priority that the task was submitted with.
     */
    public long priority() {
        return fields.decode(in -> in.one(6, Codec.INT));
    }

    /**
     * The value that was submitted; a <code>UnreadableException</code> if another client sent bytes that
     * are not a valid value.
     */
    public V value() {
        return fields.decode(in -> in.one(7, v));
    }

    /**
     * Removes the task from the queue. Returns false if the worker does not have it any more.
     *
     * <p>If the task was submitted with <code>keepResult</code>, the queue keeps <code>result</code> for
     * <code>result</code>. Otherwise <code>result</code> is ignored.
     *
     * @param options <code>result</code> (V), <code>timeout</code>
     */
    public boolean complete(Option... options) {
        return step().complete(options).call();
    }

    /**
     * Returns the task to its place in the queue, without using an attempt. Workers get it again after
     * <code>delay</code> seconds. Returns false if the worker does not have it any more.
     *
     * <p>If the call is cancelled, the release continues in the background.
     *
     * @param options <code>delay</code> (Duration), <code>timeout</code>
     */
    public boolean release(Option... options) {
        return step().release(options).bounded().call();
    }

    /**
     * Ends this attempt. The task is tried again after <code>retryIn</code> seconds. The task becomes a
     * dead letter if <code>retryIn</code> is absent, or if it has no attempts left. Returns false if the
     * worker does not have it any more.
     *
     * <p>By default the first ten retries are immediate. Later ones wait 2 s, 4 s and so on up to a
     * minute, so that other tasks get their turn. A dead letter keeps the first 500 bytes of
     * <code>error</code>.
     *
     * @param options <code>retryIn</code> (Duration), <code>error</code> (String), <code>timeout</code>
     */
    public boolean fail(Option... options) {
        return step().fail(options).call();
    }

    /**
     * Sets a new timeout, in seconds from now, or removes the timeout if <code>limit</code> is absent.
     * Returns false if the worker does not have the task any more.
     *
     * @param limit <code>Quorate.FOREVER</code>: never.
     *
     * @param options <code>timeout</code>
     */
    public boolean extend(Duration limit, Option... options) {
        return step().extend(limit, options).call();
    }

    int valueHash() { return java.util.Arrays.hashCode(fields.one(Wire.TASK_VALUE, Codec.BYTES)); }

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
         * Removes the task from the queue. Returns false if the worker does not have it any more.
         *
         * <p>If the task was submitted with <code>keepResult</code>, the queue keeps <code>result</code> for
         * <code>result</code>. Otherwise <code>result</code> is ignored.
         *
         * @param options <code>result</code> (V), <code>timeout</code>
         */
        public CompletableFuture<Boolean> complete(Option... options) {
            return step().complete(options).start();
        }

        /**
         * Returns the task to its place in the queue, without using an attempt. Workers get it again after
         * <code>delay</code> seconds. Returns false if the worker does not have it any more.
         *
         * <p>If the call is cancelled, the release continues in the background.
         *
         * @param options <code>delay</code> (Duration), <code>timeout</code>
         */
        public CompletableFuture<Boolean> release(Option... options) {
            return step().release(options).bounded().start();
        }

        /**
         * Ends this attempt. The task is tried again after <code>retryIn</code> seconds. The task becomes a
         * dead letter if <code>retryIn</code> is absent, or if it has no attempts left. Returns false if the
         * worker does not have it any more.
         *
         * <p>By default the first ten retries are immediate. Later ones wait 2 s, 4 s and so on up to a
         * minute, so that other tasks get their turn. A dead letter keeps the first 500 bytes of
         * <code>error</code>.
         *
         * @param options <code>retryIn</code> (Duration), <code>error</code> (String), <code>timeout</code>
         */
        public CompletableFuture<Boolean> fail(Option... options) {
            return step().fail(options).start();
        }

        /**
         * Sets a new timeout, in seconds from now, or removes the timeout if <code>limit</code> is absent.
         * Returns false if the worker does not have the task any more.
         *
         * @param limit <code>Quorate.FOREVER</code>: never.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> extend(Duration limit, Option... options) {
            return step().extend(limit, options).start();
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
         * Removes the task from the queue. Returns false if the worker does not have it any more.
         *
         * <p>If the task was submitted with <code>keepResult</code>, the queue keeps <code>result</code> for
         * <code>result</code>. Otherwise <code>result</code> is ignored.
         *
         * @param options <code>result</code> (V), <code>timeout</code>
         */
        public Step<Boolean> complete(Option... options) {
            return new Request(target, "/quorate.v1.TaskService/Complete", Request.Mode.WRITE, options)
                .optionSince(5, 2, target.link().values.any, "result")
                .repeats(Request.Repeat.UNKNOWN_IF_FALSE)
                .ends(List.of(Task.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns the task to its place in the queue, without using an attempt. Workers get it again after
         * <code>delay</code> seconds. Returns false if the worker does not have it any more.
         *
         * <p>If the call is cancelled, the release continues in the background.
         *
         * @param options <code>delay</code> (Duration), <code>timeout</code>
         */
        public Step<Boolean> release(Option... options) {
            return new Request(target, "/quorate.v1.TaskService/Release", Request.Mode.WRITE, options)
                .optionSince(5, 2, Codec.SECONDS, "delay")
                .repeats(Request.Repeat.ALWAYS_TRUE)
                .ends(List.of(Task.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Ends this attempt. The task is tried again after <code>retryIn</code> seconds. The task becomes a
         * dead letter if <code>retryIn</code> is absent, or if it has no attempts left. Returns false if the
         * worker does not have it any more.
         *
         * <p>By default the first ten retries are immediate. Later ones wait 2 s, 4 s and so on up to a
         * minute, so that other tasks get their turn. A dead letter keeps the first 500 bytes of
         * <code>error</code>.
         *
         * @param options <code>retryIn</code> (Duration), <code>error</code> (String), <code>timeout</code>
         */
        public Step<Boolean> fail(Option... options) {
            return new Request(target, "/quorate.v1.TaskService/Fail", Request.Mode.WRITE, options)
                .option(2, Codec.SECONDS, "retryIn")
                .option(3, Codec.NOTE, "error")
                .repeats(Request.Repeat.UNKNOWN_IF_FALSE)
                .ends(List.of(Task.this))
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets a new timeout, in seconds from now, or removes the timeout if <code>limit</code> is absent.
         * Returns false if the worker does not have the task any more.
         *
         * @param limit <code>Quorate.FOREVER</code>: never.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> extend(Duration limit, Option... options) {
            return new Request(target, "/quorate.v1.TaskService/Extend", Request.Mode.WRITE, options)
                .put(2, Codec.SECONDS, limit, "limit")
                .repeats(Request.Repeat.PLAIN)
                .limits(limit)
                .falseIfLost()
                .step(in -> in.one(1, Codec.BOOL));
        }
    }
}
