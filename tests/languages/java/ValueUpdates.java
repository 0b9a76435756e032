import com.fasterxml.jackson.annotation.*;
import com.fasterxml.jackson.databind.*;
import java.time.Duration;
import java.util.*;
import java.util.function.*;
import quorate.*;

/** What an update keeps, and what a call says that has stored only a part. */
public class ValueUpdates {
    @JsonInclude(JsonInclude.Include.NON_NULL)
    record Line(String item, String note) {}

    @JsonIgnoreProperties(ignoreUnknown = true)
    @JsonInclude(JsonInclude.Include.NON_NULL)
    static class Profile {
        @JsonAlias("years") public int age;
        public Line main;
        public List<Line> lines;
        public Set<Line> set;
        public Map<String, Line> named;
        public Animal pet;
    }

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "kind")
    @JsonSubTypes(@JsonSubTypes.Type(value = Dog.class, name = "dog"))
    interface Animal {}
    record Dog(int legs) implements Animal {}

    /** One call that updates a stored profile, and the calls that store and read it whole. */
    record Updater(BiConsumer<JsonNode, Option[]> put, Supplier<Entry<JsonNode>> entry,
        BiConsumer<UnaryOperator<Profile>, Option[]> update) {}

    interface Swap { Step<Boolean> step(Profile old, Profile updated, Option[] options); }
    interface Replace { Step<Boolean> step(Profile updated, long revision, Option[] options); }

    static final String TEA = "{'item':'tea','x':1}";
    static final Option[] NONE = {};
    static final UnaryOperator<Profile> BIRTHDAY = changing(it -> it.age++);
    static final List<Updater> UPDATERS = new ArrayList<>();
    static Quorate client;

    public static void main(String[] arguments) throws Exception {
        try (var opened = client = Quorate.builder().namespace(arguments[0]).connect()) {
            addUpdaters();
            ValueUpdates.class.getDeclaredMethod(arguments[0]).invoke(null);
        }
    }

    static void fields() throws Exception {
        var tea = new Line("a", null);
        check("{'age':1,'x':[{'y':null}]}", BIRTHDAY, "{'age':2,'x':[{'y':null}]}");
        check("{'years':1,'x':1}", BIRTHDAY, "{'age':2,'x':1}");
        check("{'main':TEA}", changing(it -> it.main = tea), "{'age':0,'main':{'item':'a','x':1}}");
        check("{'main':TEA}", changing(it -> it.main = null), "{'age':0}");
        check("{'lines':[TEA],'set':[TEA]}", BIRTHDAY, "{'age':1,'lines':[TEA],'set':[TEA]}");
        check("{'lines':[TEA]}", changing(it -> it.lines.set(0, tea)), null);
        check("{'set':[TEA]}", changing(it -> it.set.add(tea)), null);
        check("{'lines':[TEA]}", changing(it -> it.lines.clear()), "{'age':0,'lines':[]}");
        check("{'x':1,'lines':[{'item':'b','note':null}]}", changing(it -> it.lines.set(0, tea)),
            "{'age':0,'x':1,'lines':[{'item':'a'}]}");
        check("{'named':{'a':TEA,'x':TEA}}", changing(it -> it.named.remove("x")),
            "{'age':0,'named':{'a':TEA}}");
        check("{'pet':{'x':1,'legs':4,'kind':'dog'}}", changing(it -> it.pet = new Dog(3)),
            "{'age':0,'pet':{'kind':'dog','legs':3,'x':1}}");
    }

    static void revisions() throws Exception {
        var profile = new Profile();
        profile.lines = List.of(new Line("a", null));
        var map = client.map("outdated", String.class, Profile.class);
        var whole = client.map("outdated", String.class, JsonNode.class);
        assert !map.replace("k", profile, whole.put("k", json("{'lines':[TEA]}")) - 1);
        assert map.replace("k", profile, whole.put("k", json("{'age':'a','x':1}")));
        var tree = client.tree("tree", JsonNode.class);
        client.tree("tree", Profile.class).set("/k", profile, Option.revision(tree.put("/k", json("{'x':1}"))));
        var kv = client.kv("kv", String.class, JsonNode.class);
        client.kv("kv", String.class, Profile.class).replace("k", profile, kv.put("k", json("{'x':1}")));
        assert tree.get("/k").get().has("x") && kv.get("k").get().has("x");
    }

    /** {@code expected} is null if the update is refused. */
    static void check(String stored, UnaryOperator<Profile> change, String expected) throws Exception {
        for (var updater : UPDATERS) {
            updater.put.accept(json(stored), NONE);
            var error = errorOf(() -> updater.update.accept(change, NONE));
            assert expected != null ? error == null
                : error instanceof InvalidArgumentException && error.getMessage().contains("field \"x\"")
                : stored + ": " + error;
            var found = json(updater.entry.get().value().toString());
            assert found.equals(json(expected == null ? stored : expected)) : stored + " became " + found;
        }
    }

    static void lifetimes() throws Exception {
        for (var updater : UPDATERS) {
            updater.put.accept(json("{'age':1}"), new Option[] {Option.ttl(Duration.ofHours(1))});
            Long expires = updater.entry.get().expires();
            updater.update.accept(BIRTHDAY, NONE);
            assert expires.equals(updater.entry.get().expires());
            updater.update.accept(BIRTHDAY, new Option[] {Option.ttl(Duration.ofHours(2))});
            assert updater.entry.get().expires() > expires;
        }
    }

    static void parts() {
        String oversized = "x".repeat((1 << 20) + 1);
        for (var add : List.<Consumer<List<String>>>of(client.queue("queue", String.class)::offerMany,
            client.log("log", String.class)::appendMany, client.workQueue("jobs", String.class)::submitMany)) {
            assert errorOf(() -> add.accept(List.of(oversized, "a"))).retry() == Retry.NEVER;
            var error = errorOf(() -> add.accept(List.of("a", oversized)));
            assert error instanceof TooLargeException && error.retry() == Retry.AMBIGUOUS : error;
        }
    }

    static void addUpdaters() {
        var map = client.map("map", String.class, Profile.class, Option.pinned(true));
        var wholeMap = client.map("map", String.class, JsonNode.class, Option.pinned(true));
        add((it, options) -> wholeMap.put("k", it, options), () -> wholeMap.entry("k").get(),
            () -> map.get("k").get(), (change, options) -> map.compute("k", change, options),
            (old, updated, options) -> map.step().compareAndSet("k", old, updated, options),
            (it, revision, options) -> map.step().replace("k", it, revision, options));
        var last = UPDATERS.getLast();
        UPDATERS.add(new Updater(last.put, last.entry, (change, options) ->
            map.compareAndSet("k", map.get("k").get(), change.apply(map.get("k").get()), options)));
        UPDATERS.add(new Updater(last.put, last.entry, (change, options) ->
            map.replace("k", change.apply(map.get("k").get()), last.entry.get().revision(), options)));
        var sorted = client.sortedMap("sorted", String.class, Profile.class);
        var wholeSorted = client.sortedMap("sorted", String.class, JsonNode.class);
        add((it, options) -> wholeSorted.put("k", it, options), () -> wholeSorted.entry("k").get(),
            () -> sorted.get("k").get(), (change, options) -> sorted.compute("k", change, options),
            (old, updated, options) -> sorted.step().compareAndSet("k", old, updated, options),
            (it, revision, options) -> sorted.step().replace("k", it, revision, options));
        var value = client.value("value", Profile.class);
        var wholeValue = client.value("value", JsonNode.class);
        add(wholeValue::set, () -> wholeValue.entry().get(), () -> value.get().get(), value::compute,
            value.step()::compareAndSet, value.step()::replace);
    }

    static void add(BiConsumer<JsonNode, Option[]> put, Supplier<Entry<JsonNode>> entry,
        Supplier<Profile> get, BiConsumer<UnaryOperator<Profile>, Option[]> compute, Swap swap, Replace replace
    ) {
        UPDATERS.add(new Updater(put, entry, compute));
        UPDATERS.add(new Updater(put, entry,
            (change, options) -> client.transact(swap.step(get.get(), change.apply(get.get()), options))));
        UPDATERS.add(new Updater(put, entry, (change, options) ->
            client.transact(replace.step(change.apply(get.get()), entry.get().revision(), options))));
    }

    static UnaryOperator<Profile> changing(Consumer<Profile> change) {
        return profile -> {
            change.accept(profile);
            return profile;
        };
    }

    static JsonNode json(String text) throws Exception {
        return new ObjectMapper().readTree(text.replace("TEA", TEA).replace('\'', '"'));
    }

    static QuorateException errorOf(Runnable call) {
        try {
            call.run();
            return null;
        } catch (QuorateException error) {
            return error;
        }
    }
}
