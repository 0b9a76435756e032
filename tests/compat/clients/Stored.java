import com.fasterxml.jackson.core.type.TypeReference;
import java.math.BigDecimal;
import java.time.*;
import java.util.*;
import quorate.*;

/** Values that the client of e0cc8e42 stores whole. One build stores them, and another compares them. */
class Stored {
    enum Color { RED, GREEN, BLUE }

    record Tagged(HashSet<String> tags, TreeSet<Integer> sizes) {}

    record Team(Set<String> names) {}

    record Order(
        UUID id, BigDecimal price, Duration late, LocalDate day, Color color, Map<Integer, String> lines,
        Float weight, Instant placed
    ) {}

    record Row<V>(String name, V value, TypeReference<V> type) {}

    static final Order ORDER = new Order(
        UUID.fromString("123e4567-e89b-42d3-a456-426614174001"), new BigDecimal("19.90"),
        Duration.ofMillis(-90_500), LocalDate.of(2024, 2, 29), Color.BLUE, Map.of(10, "tea", -2, "milk"),
        0.1f, Instant.parse("2024-02-29T12:30:00.123456Z"));
    /** A HashSet does not list these in sorted order. */
    static final List<String> NAMES = List.of("pear", "fig", "apple", "quince", "cherry");
    static final List<Object> KEYS = List.of(ORDER.id, ORDER.price, ORDER.late, ORDER.day, ORDER.color);
    static final List<Row<?>> ROWS = List.of(
        new Row<>("record", ORDER, new TypeReference<Order>() {}),
        new Row<>("UUID", ORDER.id, new TypeReference<UUID>() {}),
        new Row<>("BigDecimal", ORDER.price, new TypeReference<BigDecimal>() {}),
        new Row<>("BigDecimal with exponent", new BigDecimal("1E+3"), new TypeReference<BigDecimal>() {}),
        new Row<>("Duration", ORDER.late, new TypeReference<Duration>() {}),
        new Row<>("Duration of days", Duration.ofHours(49), new TypeReference<Duration>() {}),
        new Row<>("LocalDate", ORDER.day, new TypeReference<LocalDate>() {}),
        new Row<>("enum", ORDER.color, new TypeReference<Color>() {}),
        new Row<>("Map", ORDER.lines, new TypeReference<Map<Integer, String>>() {}),
        new Row<>("Float", ORDER.weight, new TypeReference<Float>() {}),
        new Row<>("HashSet and TreeSet", new Tagged(new HashSet<>(NAMES), new TreeSet<>(List.of(-1, 9, 300))),
            new TypeReference<Tagged>() {}),
        new Row<>("Set in any order", new Team(new LinkedHashSet<>(NAMES)), new TypeReference<Team>() {}));

    static void store(Quorate client) {
        for (var row : ROWS) {
            for (var origin : List.of("built", "read")) new Holders<>(client, origin, row).store();
        }
        for (var key : KEYS) new Keyed<>(client, key).store();
    }

    static void compare(Quorate client) {
        for (var row : ROWS) compare(client, row);
        for (var key : KEYS) new Keyed<>(client, key).compare();
    }

    static <V> void compare(Quorate client, Row<V> row) {
        var holders = new Holders<>(client, "read", row);
        V read = holders.map.get("swapped").orElseThrow();
        Tour.same(holders.name, read, row.value);
        holders.compare(read);
        new Holders<>(client, "built", row).compare(row.value);
    }

    /** The primitives that compare values. Each write that compares gets its own copy of the value. */
    static class Holders<V> {
        final String name;
        final V built;
        final DistributedMap<String, V> map;
        final DistributedSortedMap<String, V> sorted;
        final DistributedValue<V> value;
        final DistributedList<V> list;
        final DistributedMultimap<String, V> multi;

        Holders(Quorate client, String origin, Row<V> row) {
            name = origin + " " + row.name;
            built = row.value;
            map = client.map(name + " map", String.class, row.type);
            sorted = client.sortedMap(name + " sorted", String.class, row.type);
            value = client.value(name + " value", row.type);
            list = client.list(name + " list", row.type);
            multi = client.multimap(name + " multimap", String.class, row.type);
        }

        void store() {
            for (var key : List.of("swapped", "removed")) {
                map.put(key, built);
                sorted.put(key, built);
                multi.put(key, built);
            }
            value.set(built);
            list.append(built);
        }

        void compare(V it) {
            holds("map compareAndSet", map.compareAndSet("swapped", it, it));
            holds("map remove", map.remove("removed", Option.value(it)));
            holds("sorted map compareAndSet", sorted.compareAndSet("swapped", it, it));
            holds("sorted map remove", sorted.remove("removed", Option.value(it)));
            holds("value compareAndSet", value.compareAndSet(it, it));
            holds("list index", list.index(it).equals(Optional.of(0L)));
            holds("list remove", list.remove(it));
            holds("multimap contains", multi.contains("removed", it));
            holds("multimap remove", multi.remove("removed", it));
            // The older client stores a set in any order, so a put cannot know that it is there.
            if (it instanceof Tagged || it instanceof Team) return;
            holds("multimap put adds nothing", !multi.put("swapped", it));
            holds("multimap count", multi.count("swapped") == 1);
        }

        void holds(String what, boolean ok) { Tour.same(name + ": " + what, ok, true); }
    }

    /** The primitives that have a key or a member. */
    static class Keyed<K> {
        final String name;
        final K key;
        final DistributedMap<K, String> map;
        final DistributedMultimap<K, String> multi;
        final DistributedSet<K> set;

        Keyed(Quorate client, K key) {
            @SuppressWarnings("unchecked")
            var type = (Class<K>) key.getClass();
            this.key = key;
            name = "key " + type.getSimpleName();
            map = client.map(name + " map", type, String.class);
            multi = client.multimap(name + " multimap", type, String.class);
            set = client.set(name + " set", type);
        }

        void store() {
            map.put(key, "old");
            multi.put(key, "old");
            set.add(key);
        }

        void compare() {
            Tour.same(name + ": set add", set.add(key), false);
            Tour.same(name + ": set elements", set.elements().toList(), List.of(key));
            Tour.same(name + ": set remove", set.remove(key), true);
            Tour.same(name + ": map compareAndSet", map.compareAndSet(key, "old", "new"), true);
            Tour.same(name + ": multimap get", multi.get(key), List.of("old"));
        }
    }
}
