// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.time.Duration;

/**
 * An optional argument. Each method lists its own, and throws InvalidArgumentException for any other.
 */
public final class Option {
    final String name;
    final Object value;

    private Option(String name, Object value) {
        this.name = name;
        this.value = value;
    }

    /**
     * Gives the call up after this time, with TimedOutException.
     */
    public static Option timeout(Duration timeout) {
        return new Option("timeout", timeout);
    }

    /**
     * The most tasks that a work queue's <code>work</code> runs at once.
     */
    public static Option concurrency(long concurrency) {
        return new Option("concurrency", concurrency);
    }

    /**
     * The argument <code>acrossGroups</code>, which each method that has it describes.
     */
    public static Option acrossGroups(boolean acrossGroups) {
        return new Option("acrossGroups", acrossGroups);
    }

    /**
     * The argument <code>age</code>, which each method that has it describes.
     */
    public static Option age(Duration age) {
        return new Option("age", age);
    }

    /**
     * The argument <code>attempts</code>, which each method that has it describes.
     */
    public static Option attempts(long attempts) {
        return new Option("attempts", attempts);
    }

    /**
     * The argument <code>autoUpgrade</code>, which each method that has it describes.
     */
    public static Option autoUpgrade(boolean autoUpgrade) {
        return new Option("autoUpgrade", autoUpgrade);
    }

    /**
     * The argument <code>back</code>, which each method that has it describes.
     */
    public static Option back(boolean back) {
        return new Option("back", back);
    }

    /**
     * The argument <code>block</code>, which each method that has it describes.
     */
    public static Option block(long block) {
        return new Option("block", block);
    }

    /**
     * The argument <code>burst</code>, which each method that has it describes.
     */
    public static Option burst(long burst) {
        return new Option("burst", burst);
    }

    /**
     * The argument <code>capacity</code>, which each method that has it describes.
     */
    public static Option capacity(long capacity) {
        return new Option("capacity", capacity);
    }

    /**
     * The argument <code>changes</code>, which each method that has it describes.
     */
    public static Option changes(long changes) {
        return new Option("changes", changes);
    }

    /**
     * The argument <code>cost</code>, which each method that has it describes.
     */
    public static Option cost(long cost) {
        return new Option("cost", cost);
    }

    /**
     * The argument <code>count</code>, which each method that has it describes.
     */
    public static Option count(long count) {
        return new Option("count", count);
    }

    /**
     * The argument <code>create</code>, which each method that has it describes.
     */
    public static Option create(boolean create) {
        return new Option("create", create);
    }

    /**
     * The argument <code>created</code>, which each method that has it describes.
     */
    public static Option created(long created) {
        return new Option("created", created);
    }

    /**
     * The argument <code>data</code>, which each method that has it describes.
     */
    public static Option data(Object data) {
        return new Option("data", data);
    }

    /**
     * The argument <code>delay</code>, which each method that has it describes.
     */
    public static Option delay(Duration delay) {
        return new Option("delay", delay);
    }

    /**
     * The argument <code>end</code>, which each method that has it describes.
     */
    public static Option end(Object end) {
        return new Option("end", end);
    }

    /**
     * The argument <code>entries</code>, which each method that has it describes.
     */
    public static Option entries(long entries) {
        return new Option("entries", entries);
    }

    /**
     * The argument <code>error</code>, which each method that has it describes.
     */
    public static Option error(String error) {
        return new Option("error", error);
    }

    /**
     * The argument <code>exists</code>, which each method that has it describes.
     */
    public static Option exists(boolean exists) {
        return new Option("exists", exists);
    }

    /**
     * The argument <code>from</code>, which each method that has it describes.
     */
    public static Option from(long from) {
        return new Option("from", from);
    }

    /**
     * The argument <code>grace</code>, which each method that has it describes.
     */
    public static Option grace(Duration grace) {
        return new Option("grace", grace);
    }

    /**
     * The argument <code>index</code>, which each method that has it describes.
     */
    public static Option index(long index) {
        return new Option("index", index);
    }

    /**
     * The argument <code>initial</code>, which each method that has it describes.
     */
    public static Option initial(boolean initial) {
        return new Option("initial", initial);
    }

    /**
     * The argument <code>keepLifetime</code>, which each method that has it describes.
     */
    public static Option keepLifetime(boolean keepLifetime) {
        return new Option("keepLifetime", keepLifetime);
    }

    /**
     * The argument <code>keepResult</code>, which each method that has it describes.
     */
    public static Option keepResult(Duration keepResult) {
        return new Option("keepResult", keepResult);
    }

    /**
     * The argument <code>key</code>, which each method that has it describes.
     */
    public static Option key(Object key) {
        return new Option("key", key);
    }

    /**
     * The argument <code>kind</code>, which each method that has it describes.
     */
    public static Option kind(String kind) {
        return new Option("kind", kind);
    }

    /**
     * The argument <code>lane</code>, which each method that has it describes.
     */
    public static Option lane(String lane) {
        return new Option("lane", lane);
    }

    /**
     * The argument <code>lease</code>, which each method that has it describes.
     */
    public static Option lease(long lease) {
        return new Option("lease", lease);
    }

    /**
     * The argument <code>limit</code>, which each method that has it describes.
     */
    public static Option limit(Duration limit) {
        return new Option("limit", limit);
    }

    /**
     * The argument <code>limit</code>, which each method that has it describes.
     */
    public static Option limit(long limit) {
        return new Option("limit", limit);
    }

    /**
     * The argument <code>metadata</code>, which each method that has it describes.
     */
    public static Option metadata(Object metadata) {
        return new Option("metadata", metadata);
    }

    /**
     * The argument <code>n</code>, which each method that has it describes.
     */
    public static Option n(long n) {
        return new Option("n", n);
    }

    /**
     * The argument <code>namespace</code>, which each method that has it describes.
     */
    public static Option namespace(String namespace) {
        return new Option("namespace", namespace);
    }

    /**
     * The argument <code>parties</code>, which each method that has it describes.
     */
    public static Option parties(long parties) {
        return new Option("parties", parties);
    }

    /**
     * The argument <code>partitions</code>, which each method that has it describes.
     */
    public static Option partitions(long partitions) {
        return new Option("partitions", partitions);
    }

    /**
     * The argument <code>path</code>, which each method that has it describes.
     */
    public static Option path(String path) {
        return new Option("path", path);
    }

    /**
     * The argument <code>per</code>, which each method that has it describes.
     */
    public static Option per(Duration per) {
        return new Option("per", per);
    }

    /**
     * The argument <code>permits</code>, which each method that has it describes.
     */
    public static Option permits(long permits) {
        return new Option("permits", permits);
    }

    /**
     * The argument <code>pinned</code>, which each method that has it describes.
     */
    public static Option pinned(boolean pinned) {
        return new Option("pinned", pinned);
    }

    /**
     * The argument <code>position</code>, which each method that has it describes.
     */
    public static Option position(String position) {
        return new Option("position", position);
    }

    /**
     * The argument <code>prefix</code>, which each method that has it describes.
     */
    public static Option prefix(Object prefix) {
        return new Option("prefix", prefix);
    }

    /**
     * The argument <code>previous</code>, which each method that has it describes.
     */
    public static Option previous(boolean previous) {
        return new Option("previous", previous);
    }

    /**
     * The argument <code>priority</code>, which each method that has it describes.
     */
    public static Option priority(long priority) {
        return new Option("priority", priority);
    }

    /**
     * The argument <code>progress</code>, which each method that has it describes.
     */
    public static Option progress(boolean progress) {
        return new Option("progress", progress);
    }

    /**
     * The argument <code>rate</code>, which each method that has it describes.
     */
    public static Option rate(long rate) {
        return new Option("rate", rate);
    }

    /**
     * The argument <code>read</code>, which each method that has it describes.
     */
    public static Option read(ReadLevel read) {
        return new Option("read", read);
    }

    /**
     * The argument <code>recursive</code>, which each method that has it describes.
     */
    public static Option recursive(boolean recursive) {
        return new Option("recursive", recursive);
    }

    /**
     * The argument <code>relation</code>, which each method that has it describes.
     */
    public static Option relation(String relation) {
        return new Option("relation", relation);
    }

    /**
     * The argument <code>reply</code>, which each method that has it describes.
     */
    public static Option reply(Object reply) {
        return new Option("reply", reply);
    }

    /**
     * The argument <code>result</code>, which each method that has it describes.
     */
    public static Option result(Object result) {
        return new Option("result", result);
    }

    /**
     * The argument <code>retryIn</code>, which each method that has it describes.
     */
    public static Option retryIn(Duration retryIn) {
        return new Option("retryIn", retryIn);
    }

    /**
     * The argument <code>reverse</code>, which each method that has it describes.
     */
    public static Option reverse(boolean reverse) {
        return new Option("reverse", reverse);
    }

    /**
     * The argument <code>revision</code>, which each method that has it describes.
     */
    public static Option revision(long revision) {
        return new Option("revision", revision);
    }

    /**
     * The argument <code>running</code>, which each method that has it describes.
     */
    public static Option running(long running) {
        return new Option("running", running);
    }

    /**
     * The argument <code>sequence</code>, which each method that has it describes.
     */
    public static Option sequence(String sequence) {
        return new Option("sequence", sequence);
    }

    /**
     * The argument <code>sequential</code>, which each method that has it describes.
     */
    public static Option sequential(boolean sequential) {
        return new Option("sequential", sequential);
    }

    /**
     * The argument <code>session</code>, which each method that has it describes.
     */
    public static Option session(boolean session) {
        return new Option("session", session);
    }

    /**
     * The argument <code>size</code>, which each method that has it describes.
     */
    public static Option size(long size) {
        return new Option("size", size);
    }

    /**
     * The argument <code>start</code>, which each method that has it describes.
     */
    public static Option start(Object start) {
        return new Option("start", start);
    }

    /**
     * The argument <code>stop</code>, which each method that has it describes.
     */
    public static Option stop(long stop) {
        return new Option("stop", stop);
    }

    /**
     * The argument <code>together</code>, which each method that has it describes.
     */
    public static Option together(String together) {
        return new Option("together", together);
    }

    /**
     * The argument <code>ttl</code>, which each method that has it describes.
     */
    public static Option ttl(Duration ttl) {
        return new Option("ttl", ttl);
    }

    /**
     * The argument <code>type</code>, which each method that has it describes.
     */
    public static Option type(String type) {
        return new Option("type", type);
    }

    /**
     * The argument <code>value</code>, which each method that has it describes.
     */
    public static Option value(Object value) {
        return new Option("value", value);
    }

    /**
     * The argument <code>waitingOnly</code>, which each method that has it describes.
     */
    public static Option waitingOnly(boolean waitingOnly) {
        return new Option("waitingOnly", waitingOnly);
    }
}
