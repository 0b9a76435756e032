package quorate;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;

/** The arguments of a call or of a handle, as generated methods collect them. */
final class Request {
    /**
     * The primitive or grant that a handle's calls are sent to. Handles opened from it inherit {@code named}.
     */
    record Target(Link link, byte[] bytes, Map<String, Object> named, Held held) {}

    /** One request on the wire, and how many members of a divided list came before it. */
    record Part(byte[] bytes, int before) {}

    /** The API version that an option needs. Release 1.3 would silently ignore the option. */
    record Requirement(int apiVersion, String option, String path) {
        static final Requirement NONE = new Requirement(0, "", "");

        QuorateException unmetError() {
            return new UpgradeNeededException("the proxy or node is older than this client, and does not know"
                + " the option " + option + " of " + path + ": upgrade it, or leave the option out",
                Retry.SAFE);
        }
    }

    enum Mode { READ, WRITE, TAKE, PULL }

    /**
     * Whether a call that got no result is sent again after a takeover. ALWAYS_TRUE and UNKNOWN_IF_FALSE are
     * for calls that end grants: if the repeated call returns false, its first attempt may have succeeded.
     */
    enum Repeat { NEVER, PLAIN, ALWAYS_TRUE, UNKNOWN_IF_FALSE }

    private static final int PART_BYTES = 1 << 20, PART_MEMBERS = 10_000;
    final Link link;
    final String path;
    final Mode mode;
    final Fields fields = new Fields();
    /** The grants that the call ends, and those whose time it limits. */
    final List<Held> ended = new ArrayList<>();
    final Map<Held, Duration> limited = new HashMap<>();
    /** The values that the call looks for. */
    final List<Comparison> comparisons = new ArrayList<>();
    private final Target target;
    private final Options options;
    private final Map<String, Object> named = new HashMap<>();
    private final List<byte[]> members = new ArrayList<>();
    Duration timeout;
    Requirement needs = Requirement.NONE;
    /** The only session in which the call makes sense; null if any will do. */
    Session session;
    /** Whether the call returns false instead of failing if its session is over. */
    boolean isFalseIfLost;
    /** Whether the call waits for another call. */
    boolean waits;
    /** Whether the call changes nothing, so that it may be sent again. */
    boolean isHarmless;
    Repeat repeat = Repeat.NEVER;
    /** The number of the field {@code ticket} in the grants that the call returns; 0 if it returns none. */
    int ticket;
    /** The membership whose next message the call asks for; otherwise null. */
    Held receiver;
    /** The steps, if this request is a transaction. */
    List<Request> steps = List.of();
    /** For {@link Order}: the primitive's name. Null if there is none. */
    String name;
    /** For {@link Order}: for each primitive of the call, the key that co-locates it, or its name. */
    List<String> places;
    /** The encoded key that the call concerns; null if it has none, or several. */
    ByteBuffer key;
    /** The argument that {@link #compares} may look for. */
    private Object sought;
    Order.Turn turn = Order.Turn.ALONE;

    Request(Target target, String path, Mode mode, Option... options) {
        this.target = target;
        this.path = path;
        this.mode = mode;
        waits = mode == Mode.TAKE;
        isHarmless = mode == Mode.READ;
        this.options = new Options(path, options);
        link = target.link;
        session = target.held == null ? null : target.held.session;
        name = (String) target.named.get("name");
        places = name == null ? List.of() : List.of((String) target.named.getOrDefault("together", name));
        if (mode == null) target.named.forEach(this.options.left::putIfAbsent);
        else timeout = this.options.take("timeout", Codec.SECONDS);
    }

    <T> Request put(int number, Codec<T> codec, T value, String name) {
        fields.put(number, codec, value);
        if (mode == null) named.put(name, value);
        else if (name.equals("key") && fields.raw(number) instanceof byte[] raw) key = ByteBuffer.wrap(raw);
        else if (name.equals("old") || name.equals("value")) sought = value;
        return this;
    }

    <T> Request option(int number, Codec<T> codec, String name) {
        return options.left.containsKey(name) ? put(number, codec, options.take(name, codec), name) : this;
    }

    /** For an option that is newer than its method. */
    <T> Request optionSince(int apiVersion, int number, Codec<T> codec, String name) {
        if (options.left.containsKey(name)) require(new Requirement(apiVersion, name, path));
        return option(number, codec, name);
    }

    void require(Requirement other) {
        if (other.apiVersion > needs.apiVersion) needs = other;
    }

    <T> Request putAll(int number, Codec<T> codec, Iterable<? extends T> values) {
        fields.putAll(number, codec, values);
        return this;
    }

    <T> Request split(int number, Codec<T> codec, Iterable<? extends T> values) {
        values.forEach(value -> members.add(new Fields().put(number, codec, value).bytes()));
        return this;
    }

    /** Records the grants that the call ends. Call it before the grants are encoded. */
    Request ends(Collection<? extends Held> grants) {
        for (var held : grants) {
            if (held.session.link != link) throw QuorateException.invalid("another client holds this grant");
            if (!held.session.isOver) session = held.session;
        }
        ended.addAll(grants);
        return this;
    }

    Request limits(Duration limit) {
        limited.put(target.held, limit);
        return this;
    }

    Request turn(Order.Turn newTurn) {
        turn = newTurn;
        return this;
    }

    /**
     * Records the values that the call looks for. Call it after all fields are set. The int arguments are
     * field numbers. Unless {@code list} is 0, the key and the value are fields of each member of that list.
     * {@code updated} is the value that replaces the one found, or 0. Unless {@code revision} is 0, the call
     * looks for that revision instead, and the value replaces it.
     */
    Request compares(
        Codec<?> codec, int list, int key, int value, int updated, int revision, Comparison.Reader reader
    ) {
        long replaced = fields.one(revision, Codec.INT);
        if (list == 0 && Comparison.hasOneForm(sought) || revision != 0 && replaced == 0) return this;
        var messages = list == 0 ? List.of(fields) : fields.list(list, Codec.FIELDS);
        for (int i = 0; i < messages.size(); i++) {
            byte[] expected = messages.get(i).optional(value, Codec.BYTES);
            if (expected == null) continue;
            var field = new Comparison.Place(value, 0);
            var path = list == 0 ? List.of(field) : List.of(new Comparison.Place(list, i), field);
            byte[] keyBytes = messages.get(i).optional(key, Codec.BYTES);
            boolean isFirst = list != 0 || replaced != 0;
            var update = updated == 0 ? null : new Comparison.Update(updated, (byte[]) fields.raw(updated));
            comparisons.add(new Comparison(
                target, reader, keyBytes, codec, expected, path, update, replaced, isFirst));
            if (mode != Mode.READ) turn = Order.Turn.ALONE;
        }
        return this;
    }

    /** Orders this read against the writes of all keys, since its key is only a bound. */
    Request ofAllKeys() {
        key = null;
        return this;
    }

    Request repeats(Repeat how) {
        repeat = how;
        return this;
    }

    Request grants(int ticketField) {
        ticket = ticketField;
        return this;
    }

    Request receives() {
        receiver = target.held;
        return this;
    }

    /** Returns a new request that reads the same primitive. */
    Request ofSameTarget(String method) { return new Request(target, method, Mode.READ); }

    Request waiting() {
        waits = true;
        return this;
    }

    Request harmless() {
        isHarmless = true;
        return this;
    }

    Request falseIfLost() {
        isFalseIfLost = true;
        return this;
    }

    Target target() { return options.allTaken(new Target(link, fields.bytes(), named, null)); }

    /** Encodes the request for a gRPC call of its own, outside the batch stream. */
    byte[] bytes(String sessionId) {
        var withSession =
            Fields.parse(target.bytes, null).put(Wire.HELD_TARGET_SESSION, Codec.STR, sessionId);
        return new Fields().put(Wire.TARGET, Codec.FIELDS, withSession).addAll(fields).bytes();
    }

    Request checked() { return options.allTaken(this); }

    <T> Step<T> step(Function<Fields, T> read) {
        byte[] head = new Fields().put(Wire.TARGET, Codec.BYTES, target.bytes).addAll(fields).bytes();
        var parts = new ArrayList<Part>();
        int next = 0;
        do {
            var out = new ByteArrayOutputStream();
            out.writeBytes(head);
            int first = next;
            while (next < members.size() && next - first < PART_MEMBERS
                && (next == first || out.size() + members.get(next).length <= PART_BYTES)) {
                out.writeBytes(members.get(next++));
            }
            parts.add(new Part(out.toByteArray(), first));
        } while (next < members.size());
        members.clear();
        boolean hasDelay = ticket != 0 && target.named.get("delay") != null;
        return new Step<>(checked(), parts, hasDelay ? read.andThen(Request::markDelayed) : read);
    }

    private static <T> T markDelayed(T result) {
        Object grant = result instanceof Optional<?> maybe ? maybe.orElse(null) : result;
        if (grant instanceof Held held) held.hasDelay = true;
        return result;
    }
}
