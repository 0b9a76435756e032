// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Collection;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A replicated state machine of your own class; see <code>StateMachine</code>.
 *
 * <p><code>kind</code> is the class or its name. A plain name means version 1; <code>"Seats:2"</code>
 * selects version 2. The nodes must have loaded the class: <code>quorate serve --machine
 * MODULE</code>. The first command creates the machine. If <code>kind</code> has a higher version
 * than the machine, the first command upgrades it, provided that all nodes have loaded that version.
 * Without <code>kind</code>, calls use the machine's current class and version.
 *
 * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
 * the session lives, a command takes effect exactly once, however often the client has to send it.
 * <code>CommandRefusedException</code> has the reason that the machine gave. Its subclass
 * <code>CallMismatchException</code> says that the class lacks the method, or that the arguments do
 * not fit. <code>read</code> sets the consistency level of a query; the default is the handle's.
 */
public final class DistributedMachine<K, V> {
    private final Codec<K> k;
    private final Codec<V> v;
    final Request.Target target;

    DistributedMachine(Request.Target target, Codec<K> k, Codec<V> v) {
        this.k = k;
        this.v = v;
        this.target = target;
    }

    /**
     * Runs the command with this name, and returns its result.
     *
     * @param options <code>timeout</code>
     */
    public V call(String command, Collection<? extends V> arguments, Option... options) {
        return step().call(command, arguments, options).call();
    }

    /**
     * Returns the result of the query with this name. Before the machine's first command, the query runs
     * on empty tables; without <code>kind</code>, the result is then nothing. Throws
     * UpgradeNeededException if the machine runs an older version than <code>kind</code>. With
     * <code>autoUpgrade</code>, the call upgrades the machine instead of raising, which needs the right
     * to write.
     *
     * @param options <code>read</code> (ReadLevel), <code>autoUpgrade</code> (Boolean),
     * <code>timeout</code>
     */
    public V ask(String query, Collection<? extends V> arguments, Option... options) {
        return step().ask(query, arguments, options).call();
    }

    /**
     * Converts the machine to the version of <code>kind</code>, as the handle's next command would.
     * Returns the version that the machine runs now, which may be later than <code>kind</code>.
     *
     * @param options <code>timeout</code>
     */
    public long upgrade(Option... options) {
        return step().upgrade(options).call();
    }

    /**
     * Returns the version that the machine runs, or 0 before its first command.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long version(Option... options) {
        return step().version(options).call();
    }

    /**
     * Iterates over the timers and hooks that have failed, the oldest first. Like <code>retry</code> and
     * <code>drop</code>, it needs the right <code>admin</code>.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<FailedCall<V>> failed(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.MachineService/Failed", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofFailedCall(v)));
    }

    /**
     * Upgrades the machine to the version of <code>kind</code> if necessary, and then runs a failed timer
     * or hook again. Returns false if no failed call has this id. If the call fails again, it stays in
     * the list of failed calls, and this method raises its error.
     *
     * @param options <code>timeout</code>
     */
    public boolean retry(long id, Option... options) {
        return step().retry(id, options).call();
    }

    /**
     * Removes a failed timer or hook without running it. Returns false if no failed call has this id.
     *
     * @param options <code>timeout</code>
     */
    public boolean drop(long id, Option... options) {
        return step().drop(id, options).call();
    }

    /**
     * Watches what the machine emits from now on. All events are of the kind <code>put</code>. The
     * options are those of <code>watch</code>.
     *
     * @param options <code>key</code> (K), <code>prefix</code> (K), <code>position</code> (String),
     * <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<MachineEvent<K, V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.MachineService/Watch", Request.Mode.READ, options)
            .option(2, k, "key")
            .option(3, k, "prefix")
            .option(4, Codec.STR, "position")
            .option(5, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofMachineEvent(k, v)), 2, 4, 4);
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
         * Runs the command with this name, and returns its result.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<V> call(String command, Collection<? extends V> arguments, Option... options) {
            return step().call(command, arguments, options).start();
        }

        /**
         * Returns the result of the query with this name. Before the machine's first command, the query runs
         * on empty tables; without <code>kind</code>, the result is then nothing. Throws
         * UpgradeNeededException if the machine runs an older version than <code>kind</code>. With
         * <code>autoUpgrade</code>, the call upgrades the machine instead of raising, which needs the right
         * to write.
         *
         * @param options <code>read</code> (ReadLevel), <code>autoUpgrade</code> (Boolean),
         * <code>timeout</code>
         */
        public CompletableFuture<V> ask(String query, Collection<? extends V> arguments, Option... options) {
            return step().ask(query, arguments, options).start();
        }

        /**
         * Converts the machine to the version of <code>kind</code>, as the handle's next command would.
         * Returns the version that the machine runs now, which may be later than <code>kind</code>.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> upgrade(Option... options) {
            return step().upgrade(options).start();
        }

        /**
         * Returns the version that the machine runs, or 0 before its first command.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> version(Option... options) {
            return step().version(options).start();
        }

        /**
         * Upgrades the machine to the version of <code>kind</code> if necessary, and then runs a failed timer
         * or hook again. Returns false if no failed call has this id. If the call fails again, it stays in
         * the list of failed calls, and this method raises its error.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> retry(long id, Option... options) {
            return step().retry(id, options).start();
        }

        /**
         * Removes a failed timer or hook without running it. Returns false if no failed call has this id.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> drop(long id, Option... options) {
            return step().drop(id, options).start();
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
         * Runs the command with this name, and returns its result.
         *
         * @param options <code>timeout</code>
         */
        public Step<V> call(String command, Collection<? extends V> arguments, Option... options) {
            return new Request(target, "/quorate.v1.MachineService/Call", Request.Mode.WRITE, options)
                .put(2, Codec.STR, command, "command")
                .putAll(3, v, arguments)
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, v));
        }

        /**
         * Returns the result of the query with this name. Before the machine's first command, the query runs
         * on empty tables; without <code>kind</code>, the result is then nothing. Throws
         * UpgradeNeededException if the machine runs an older version than <code>kind</code>. With
         * <code>autoUpgrade</code>, the call upgrades the machine instead of raising, which needs the right
         * to write.
         *
         * @param options <code>read</code> (ReadLevel), <code>autoUpgrade</code> (Boolean),
         * <code>timeout</code>
         */
        public Step<V> ask(String query, Collection<? extends V> arguments, Option... options) {
            return new Request(target, "/quorate.v1.MachineService/Ask", Request.Mode.READ, options)
                .put(2, Codec.STR, query, "query")
                .putAll(3, v, arguments)
                .option(4, Wire.ofReadLevel(), "read")
                .option(5, Codec.BOOL, "autoUpgrade")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, v));
        }

        /**
         * Converts the machine to the version of <code>kind</code>, as the handle's next command would.
         * Returns the version that the machine runs now, which may be later than <code>kind</code>.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> upgrade(Option... options) {
            return new Request(target, "/quorate.v1.MachineService/Upgrade", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the version that the machine runs, or 0 before its first command.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> version(Option... options) {
            return new Request(target, "/quorate.v1.MachineService/Version", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Upgrades the machine to the version of <code>kind</code> if necessary, and then runs a failed timer
         * or hook again. Returns false if no failed call has this id. If the call fails again, it stays in
         * the list of failed calls, and this method raises its error.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> retry(long id, Option... options) {
            return new Request(target, "/quorate.v1.MachineService/Retry", Request.Mode.WRITE, options)
                .put(2, Codec.INT, id, "id")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes a failed timer or hook without running it. Returns false if no failed call has this id.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> drop(long id, Option... options) {
            return new Request(target, "/quorate.v1.MachineService/Drop", Request.Mode.WRITE, options)
                .put(2, Codec.INT, id, "id")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.MachineService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.MachineService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.MachineService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
