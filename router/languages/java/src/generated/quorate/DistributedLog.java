// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * An append-only sequence of entries, which all clients can read any number of times.
 *
 * <p>An entry has an index, from 0, which never changes. Indexes are consecutive, but skip ahead
 * after a restore, and continue after the log is deleted. <code>read</code> reads the existing
 * entries, and <code>tail</code> also follows new entries. <code>consume</code> follows the log as a
 * named consumer, whose position the cluster remembers. After a restart of the program, or of the
 * whole cluster, the consumer resumes where it stopped.
 *
 * <p>A log grows until it is trimmed: <code>retain</code> limits the number, the size or the age of
 * the entries, and <code>trim</code> removes the oldest entries. Neither waits for slow consumers. A
 * consumer that has missed entries fails with <code>EntriesMissedException</code> with the number of
 * missed entries. The consumer can then continue.
 *
 * <p>A log accepts the same values as a map. Every call waits for the cluster and fails with
 * <code>QuorateError</code> if that fails. <code>read</code> sets the consistency level of a read;
 * the default is the handle's.
 */
public final class DistributedLog<V> {
    private final Codec<V> v;
    final Request.Target target;

    DistributedLog(Request.Target target, Codec<V> v) {
        this.v = v;
        this.target = target;
    }

    /**
     * Appends an entry and returns its index.
     *
     * @param options <code>timeout</code>
     */
    public long append(V value, Option... options) {
        return step().append(value, options).call();
    }

    /**
     * Appends the entries in order and returns their indexes. The entries are sent in commands of up to
     * 200 entries and 1 MiB. Each command is atomic, and its entries get consecutive indexes.
     *
     * @param options <code>timeout</code>
     */
    public List<Long> appendMany(Collection<? extends V> values, Option... options) {
        return step().appendMany(values, options).call();
    }

    /**
     * Returns the entry at <code>index</code>, or nothing if it was removed or has not been appended yet.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<LogEntry<V>> get(long index, Option... options) {
        return step().get(index, options).call();
    }

    /**
     * Iterates over the entries from the index <code>from</code> to the end. If the entry at
     * <code>from</code> was removed, iteration begins with the oldest remaining entry. Throws
     * EntriesMissedException if unread entries are removed during the iteration, and DeletedException if
     * the log is deleted and written again.
     *
     * @param options <code>from</code> (Long), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<LogEntry<V>> read(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.LogService/Read", Request.Mode.READ, options)
            .option(2, Codec.INT, "from")
            .option(3, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofLogEntry(v)));
    }

    /**
     * Iterates over the entries like <code>read</code>, and then waits for new entries as they are
     * appended. Throws EntriesMissedException if entries are removed before they are read, and
     * CompactedException if the cluster is restored from a backup. Throws DeletedException if the log is
     * deleted; that error may come only when the log is written again.
     *
     * <p>If <code>from</code> is absent, it yields the entries from this call on. It may also yield an
     * entry that another client appended shortly before the call.
     *
     * @param options <code>from</code> (Long), <code>timeout</code>
     */
    public Cursor<LogEntry<V>> tail(Option... options) {
        return new Following<>(new Request(target, "/quorate.v1.LogService/Tail", Request.Mode.READ, options)
            .option(2, Codec.INT, "from"),
            in -> in.one(1, Wire.ofLogEntry(v)), 2);
    }

    /**
     * Follows the log like <code>tail</code>, starting at a consumer's saved position. A new consumer
     * starts at <code>from</code>.
     *
     * <p>Asking for the next entry marks the previous entry as done. The position is saved whenever the
     * consumer has read everything, and after every 100 entries. So a restarted consumer may get up to
     * 100 entries again; <code>save</code> saves an exact position. Run only one consumer with a given
     * name at a time, for example under a lock. Two consumers with the same name both get every entry.
     *
     * <p>Throws EntriesMissedException once if entries were removed unread. Iterate again to continue
     * after them. If the cluster is restored from a backup, the consumer resumes at the position that was
     * saved there.
     *
     * @param options <code>from</code> (Long), <code>timeout</code>
     */
    public Cursor<LogEntry<V>> consume(String consumer, Option... options) {
        return new Following<>(new Request(target, "/quorate.v1.LogService/Consume", Request.Mode.PULL, options)
            .put(2, Codec.STR, consumer, "consumer")
            .option(3, Codec.INT, "from"),
            in -> in.one(1, Wire.ofLogEntry(v)), 3);
    }

    /**
     * Saves a consumer's position: the index of the next entry that it wants. An index below the saved
     * position is ignored, unless <code>back</code> is true. With <code>back</code>, the consumer gets
     * entries again. Stop the consumer first, or it overwrites this position.
     *
     * @param options <code>back</code> (Boolean), <code>timeout</code>
     */
    public void save(String consumer, long next, Option... options) {
        step().save(consumer, next, options).call();
    }

    /**
     * Returns the saved position of a consumer, or nothing if there is no such consumer.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Long> saved(String consumer, Option... options) {
        return step().saved(consumer, options).call();
    }

    /**
     * Iterates over the names of all consumers and their saved positions.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<String, Long>> consumers(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.LogService/Consumers", Request.Mode.READ, options)
            .option(2, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofStrIntPair()));
    }

    /**
     * Removes a consumer. Returns false if there is none of this name.
     *
     * @param options <code>timeout</code>
     */
    public boolean forget(String consumer, Option... options) {
        return step().forget(consumer, options).call();
    }

    /**
     * Removes all entries before an index.
     *
     * @param options <code>timeout</code>
     */
    public void trim(long before, Option... options) {
        step().trim(before, options).call();
    }

    /**
     * Removes all entries. Indexes keep growing, and consumers keep their positions.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Changes the log's retention limits: the number of entries, the total size of their values in bytes,
     * and their age. A limit that the call does not name stays as it is, and 0 removes one. The oldest
     * entries are removed when any limit is exceeded. Size and age may be exceeded by 3 % for a while,
     * and the size limit never removes the newest entry.
     *
     * @param options <code>entries</code> (Long), <code>size</code> (Long), <code>age</code> (Duration),
     * <code>timeout</code>
     */
    public void retain(Option... options) {
        step().retain(options).call();
    }

    /**
     * Returns where the log begins and ends, its size and its limits.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public LogInfo info(Option... options) {
        return step().info(options).call();
    }

    /**
     * Returns the number of entries.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Returns how many entries, also removed ones, have an index from <code>start</code> to before
     * <code>end</code>. Use it instead of subtracting indexes, which can have gaps.
     *
     * @param options <code>timeout</code>
     */
    public long distance(long start, long end, Option... options) {
        return step().distance(start, end, options).call();
    }

    /**
     * Watches the changes from now on. Each appended entry is a <code>put</code> event, whose key is the
     * entry's index. A <code>trimmed</code> event means that the entries before the event's key are
     * removed. The options are those of <code>watch</code>.
     *
     * @param options <code>position</code> (String), <code>initial</code> (Boolean),
     * <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<LogEvent<V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.LogService/Watch", Request.Mode.READ, options)
            .option(2, Codec.STR, "position")
            .option(3, Codec.BOOL, "initial")
            .option(4, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofLogEvent(v)), 2, 2, 2, 3);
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
         * Appends an entry and returns its index.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> append(V value, Option... options) {
            return step().append(value, options).start();
        }

        /**
         * Appends the entries in order and returns their indexes. The entries are sent in commands of up to
         * 200 entries and 1 MiB. Each command is atomic, and its entries get consecutive indexes.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<List<Long>> appendMany(Collection<? extends V> values, Option... options) {
            return step().appendMany(values, options).start();
        }

        /**
         * Returns the entry at <code>index</code>, or nothing if it was removed or has not been appended yet.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<LogEntry<V>>> get(long index, Option... options) {
            return step().get(index, options).start();
        }

        /**
         * Saves a consumer's position: the index of the next entry that it wants. An index below the saved
         * position is ignored, unless <code>back</code> is true. With <code>back</code>, the consumer gets
         * entries again. Stop the consumer first, or it overwrites this position.
         *
         * @param options <code>back</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Void> save(String consumer, long next, Option... options) {
            return step().save(consumer, next, options).start();
        }

        /**
         * Returns the saved position of a consumer, or nothing if there is no such consumer.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Long>> saved(String consumer, Option... options) {
            return step().saved(consumer, options).start();
        }

        /**
         * Removes a consumer. Returns false if there is none of this name.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> forget(String consumer, Option... options) {
            return step().forget(consumer, options).start();
        }

        /**
         * Removes all entries before an index.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> trim(long before, Option... options) {
            return step().trim(before, options).start();
        }

        /**
         * Removes all entries. Indexes keep growing, and consumers keep their positions.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> clear(Option... options) {
            return step().clear(options).start();
        }

        /**
         * Changes the log's retention limits: the number of entries, the total size of their values in bytes,
         * and their age. A limit that the call does not name stays as it is, and 0 removes one. The oldest
         * entries are removed when any limit is exceeded. Size and age may be exceeded by 3 % for a while,
         * and the size limit never removes the newest entry.
         *
         * @param options <code>entries</code> (Long), <code>size</code> (Long), <code>age</code> (Duration),
         * <code>timeout</code>
         */
        public CompletableFuture<Void> retain(Option... options) {
            return step().retain(options).start();
        }

        /**
         * Returns where the log begins and ends, its size and its limits.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<LogInfo> info(Option... options) {
            return step().info(options).start();
        }

        /**
         * Returns the number of entries.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Returns how many entries, also removed ones, have an index from <code>start</code> to before
         * <code>end</code>. Use it instead of subtracting indexes, which can have gaps.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Long> distance(long start, long end, Option... options) {
            return step().distance(start, end, options).start();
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
         * Appends an entry and returns its index.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> append(V value, Option... options) {
            return new Request(target, "/quorate.v1.LogService/Append", Request.Mode.WRITE, options)
                .put(2, v, value, "value")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Appends the entries in order and returns their indexes. The entries are sent in commands of up to
         * 200 entries and 1 MiB. Each command is atomic, and its entries get consecutive indexes.
         *
         * @param options <code>timeout</code>
         */
        public Step<List<Long>> appendMany(Collection<? extends V> values, Option... options) {
            return new Request(target, "/quorate.v1.LogService/AppendMany", Request.Mode.WRITE, options)
                .split(2, v, values)
                .step(in -> in.list(1, Codec.INT));
        }

        /**
         * Returns the entry at <code>index</code>, or nothing if it was removed or has not been appended yet.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<LogEntry<V>>> get(long index, Option... options) {
            return new Request(target, "/quorate.v1.LogService/Get", Request.Mode.READ, options)
                .put(2, Codec.INT, index, "index")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofLogEntry(v))));
        }

        /**
         * Saves a consumer's position: the index of the next entry that it wants. An index below the saved
         * position is ignored, unless <code>back</code> is true. With <code>back</code>, the consumer gets
         * entries again. Stop the consumer first, or it overwrites this position.
         *
         * @param options <code>back</code> (Boolean), <code>timeout</code>
         */
        public Step<Void> save(String consumer, long next, Option... options) {
            return new Request(target, "/quorate.v1.LogService/Save", Request.Mode.WRITE, options)
                .put(2, Codec.STR, consumer, "consumer")
                .put(3, Codec.INT, next, "next")
                .option(4, Codec.BOOL, "back")
                .turn(Order.Turn.WRITE)
                .step(in -> null);
        }

        /**
         * Returns the saved position of a consumer, or nothing if there is no such consumer.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Long>> saved(String consumer, Option... options) {
            return new Request(target, "/quorate.v1.LogService/Saved", Request.Mode.READ, options)
                .put(2, Codec.STR, consumer, "consumer")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.INT)));
        }

        /**
         * Removes a consumer. Returns false if there is none of this name.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> forget(String consumer, Option... options) {
            return new Request(target, "/quorate.v1.LogService/Forget", Request.Mode.WRITE, options)
                .put(2, Codec.STR, consumer, "consumer")
                .turn(Order.Turn.WRITE)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Removes all entries before an index.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> trim(long before, Option... options) {
            return new Request(target, "/quorate.v1.LogService/Trim", Request.Mode.WRITE, options)
                .put(2, Codec.INT, before, "before")
                .step(in -> null);
        }

        /**
         * Removes all entries. Indexes keep growing, and consumers keep their positions.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.LogService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Changes the log's retention limits: the number of entries, the total size of their values in bytes,
         * and their age. A limit that the call does not name stays as it is, and 0 removes one. The oldest
         * entries are removed when any limit is exceeded. Size and age may be exceeded by 3 % for a while,
         * and the size limit never removes the newest entry.
         *
         * @param options <code>entries</code> (Long), <code>size</code> (Long), <code>age</code> (Duration),
         * <code>timeout</code>
         */
        public Step<Void> retain(Option... options) {
            return new Request(target, "/quorate.v1.LogService/Retain", Request.Mode.WRITE, options)
                .option(2, Codec.INT, "entries")
                .option(3, Codec.INT, "size")
                .option(4, Codec.SECONDS, "age")
                .step(in -> null);
        }

        /**
         * Returns where the log begins and ends, its size and its limits.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<LogInfo> info(Option... options) {
            return new Request(target, "/quorate.v1.LogService/Info", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Wire.ofLogInfo()));
        }

        /**
         * Returns the number of entries.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.LogService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns how many entries, also removed ones, have an index from <code>start</code> to before
         * <code>end</code>. Use it instead of subtracting indexes, which can have gaps.
         *
         * @param options <code>timeout</code>
         */
        public Step<Long> distance(long start, long end, Option... options) {
            return new Request(target, "/quorate.v1.LogService/Distance", Request.Mode.WRITE, options)
                .put(2, Codec.INT, start, "start")
                .put(3, Codec.INT, end, "end")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.LogService/Exists", Request.Mode.READ, options)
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
            return new Request(target, "/quorate.v1.LogService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.LogService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
