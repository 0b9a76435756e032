import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonPropertyOrder;
import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.math.*;
import java.time.*;
import java.util.*;
import quorate.Quorate;

/** Java's column of values.json. The map with a row's name has the forms that the languages write. */
public class ValueRows {
    record User(String name, int age, List<String> tags) {}
    record Point(int x, int y) {}
    record Contact(String name, Optional<String> phone) {}
    record Line(BigDecimal price, Color color) {}
    @JsonPropertyOrder({"id", "due", "wait"})
    record Order(UUID id, LocalDate due, @JsonProperty("wait") Duration pause,
        Set<String> roles, List<Line> lines, Optional<Contact> buyer) {}
    enum Color { RED, GREEN }

    enum Level {
        LOW, HIGH;

        @JsonValue
        int number() { return 2 * ordinal() + 1; }

        @JsonCreator
        static Level of(int number) { return values()[number / 2]; }
    }

    record Money(long cents) {
        @JsonValue
        long write() { return cents; }

        @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
        static Money read(long cents) { return new Money(cents); }
    }

    static Quorate client;
    static final Map<String, String> TYPES = new HashMap<>();

    static <T> void row(String name, T value, TypeReference<T> type) {
        var written = type.getType().getTypeName().replaceAll("[\\w.]+[.$]", "");
        assert written.equals(TYPES.remove(name)) : name + " has the type " + written;
        client.map("typed", String.class, type).put(name, value);
        var forms = client.map(name, Long.class, type).items().toList();
        assert !forms.isEmpty() : name;
        for (var form : forms) assert Objects.deepEquals(form.getValue(), value) : name + ": " + form;
        copy(name, Object.class);
        copy(name, JsonNode.class);
    }

    static <T> void copy(String name, Class<T> type) {
        var read = client.map(name, Long.class, type).entry(0L).get().value();
        client.map(type.getSimpleName(), String.class, type).put(name, read);
    }

    public static void main(String[] arguments) throws Exception {
        for (var row : new ObjectMapper().readTree(new File(arguments[0]))) {
            if (row.has("stored")) TYPES.put(row.get("name").asText(), row.get("java").asText());
        }
        try (var opened = client = Quorate.builder().namespace("rows").connect()) {
            rows();
        }
        assert TYPES.isEmpty() : TYPES;
    }

    static void rows() {
        var id = UUID.fromString("12345678-1234-5678-1234-567812345678");
        var ann = new Contact("ann", Optional.empty());
        var price = new BigDecimal("19.95");
        var day = LocalDate.of(2030, 5, 17);
        row("null", null, new TypeReference<String>() {});
        row("true", true, new TypeReference<Boolean>() {});
        row("false", false, new TypeReference<Boolean>() {});
        row("zero", 0L, new TypeReference<Long>() {});
        row("negative", -1000L, new TypeReference<Long>() {});
        row("largest integer", Long.MAX_VALUE, new TypeReference<Long>() {});
        row("smallest integer", Long.MIN_VALUE, new TypeReference<Long>() {});
        row("whole float", 1.0, new TypeReference<Double>() {});
        row("short float", 1.5, new TypeReference<Double>() {});
        row("long float", 0.1, new TypeReference<Double>() {});
        row("infinity", Double.POSITIVE_INFINITY, new TypeReference<Double>() {});
        row("empty text", "", new TypeReference<String>() {});
        row("text", "grüße 😀", new TypeReference<String>() {});
        row("short text", "ab", new TypeReference<String>() {});
        row("empty bytes", new byte[0], new TypeReference<byte[]>() {});
        row("bytes", new byte[] {0, -1}, new TypeReference<byte[]>() {});
        row("empty list", List.of(), new TypeReference<List<Object>>() {});
        row("list", Arrays.asList(1L, "a", null), new TypeReference<List<Object>>() {});
        row("empty dict", Map.of(), new TypeReference<Map<String, Object>>() {});
        row("record", new User("alice", 3, List.of("a")), new TypeReference<User>() {});
        row("date", Instant.parse("2030-01-02T03:04:05Z"), new TypeReference<Instant>() {});
        row("date with microseconds", Instant.parse("2030-01-02T03:04:05.123456Z"),
            new TypeReference<Instant>() {});
        row("date with an offset", OffsetDateTime.parse("2030-01-02T03:04:05+02:00"),
            new TypeReference<OffsetDateTime>() {});
        row("uuid", id, new TypeReference<UUID>() {});
        row("decimal", price, new TypeReference<BigDecimal>() {});
        row("long decimal", new BigDecimal("-12345678901234567890.0123456789012345678901"),
            new TypeReference<BigDecimal>() {});
        row("big integer", BigInteger.TEN, new TypeReference<BigInteger>() {});
        row("day", day, new TypeReference<LocalDate>() {});
        row("time of day", LocalTime.of(12, 30, 15), new TypeReference<LocalTime>() {});
        row("date without its zone", LocalDateTime.of(2030, 1, 2, 3, 4, 5),
            new TypeReference<LocalDateTime>() {});
        row("short duration", Duration.ofMillis(1500), new TypeReference<Duration>() {});
        row("no duration", Duration.ZERO, new TypeReference<Duration>() {});
        row("long duration", Duration.ofDays(1).plusSeconds(90), new TypeReference<Duration>() {});
        row("negative duration", Duration.ofSeconds(-90), new TypeReference<Duration>() {});
        row("enum of texts", Color.RED, new TypeReference<Color>() {});
        row("enum of integers", Level.HIGH, new TypeReference<Level>() {});
        row("set of texts", Set.of("writer", "admin", "reader", "Zoe", "\uff21", "😀"),
            new TypeReference<Set<String>>() {});
        row("set of integers", Set.of(100L, -3L, 17L, 2L), new TypeReference<Set<Long>>() {});
        row("set of records", Set.of(new Point(2, 1), new Point(1, 30), new Point(1, 2)),
            new TypeReference<Set<Point>>() {});
        row("dict with integer keys", Map.of(1, "a", 20, "b"), new TypeReference<Map<Integer, String>>() {});
        row("dict with uuid keys", Map.of(id, 1L), new TypeReference<Map<UUID, Long>>() {});
        row("optional field", new Contact("ann", Optional.of("110")), new TypeReference<Contact>() {});
        row("empty optional field", ann, new TypeReference<Contact>() {});
        row("own marshaler", new Money(1999), new TypeReference<Money>() {});
        row("nested record", new Order(id, day, Duration.ofSeconds(30), Set.of("b", "a"),
            List.of(new Line(price, Color.RED)), Optional.of(ann)), new TypeReference<Order>() {});
    }
}
