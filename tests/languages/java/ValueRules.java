import com.fasterxml.jackson.annotation.*;
import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.*;
import com.fasterxml.jackson.databind.annotation.JsonSerialize;
import com.fasterxml.jackson.databind.cfg.*;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.ser.std.ToStringSerializer;
import com.fasterxml.jackson.databind.type.LogicalType;
import java.math.*;
import java.time.*;
import java.util.*;
import java.util.concurrent.atomic.*;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import quorate.*;

/** What is refused in writing and in reading, and what must not be. */
public class ValueRules {
    enum Color { RED, GREEN }
    enum Code { @JsonProperty("1") ONE, @JsonProperty("0") ZERO }
    @JsonFormat(shape = JsonFormat.Shape.NUMBER)
    enum Indexed { FIRST, SECOND }
    record Box<T>(T content) {}
    record Counts(int small, long large, Optional<String> note) {}
    interface Place {}
    record Point(int x, int y) implements Place {}

    record Annotated(@JsonFormat(shape = JsonFormat.Shape.STRING) long text,
        @JsonSerialize(using = ToStringSerializer.class) Long id,
        @JsonFormat(shape = JsonFormat.Shape.NUMBER) boolean flag,
        @JsonFormat(shape = JsonFormat.Shape.STRING) BigInteger huge,
        @JsonFormat(shape = JsonFormat.Shape.NUMBER_INT, pattern = "MINUTES",
            without = JsonFormat.Feature.WRITE_DATE_TIMESTAMPS_AS_NANOSECONDS) Duration pause,
        @JsonFormat(pattern = "yyyy-MM-dd HH:mm") Date date, @JsonFormat(pattern = "yyyyMMdd") LocalDate day,
        Indexed index, Code code) {}

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "kind")
    @JsonSubTypes(@JsonSubTypes.Type(value = Dog.class, name = "dog"))
    interface Animal {}
    record Dog(Object born, Set<String> tricks) implements Animal {}
    record Tagged(@JsonTypeInfo(use = JsonTypeInfo.Id.CLASS) Set<Object> members,
        @JsonTypeInfo(use = JsonTypeInfo.Id.CLASS) Object set,
        @JsonInclude(JsonInclude.Include.NON_EMPTY) Map<String, Long> none) {}

    static class Base { public String name = "a"; }
    static class Derived extends Base { public int extra = 1; }
    static class Secretive extends Base { private int pin; }
    static class Tags extends ArrayList<String> { String owner; }
    static class Closed { private final int pin = 7; }
    static class Amount {
        private final long cents;

        Amount(long cents, int unused) { this.cents = cents; }
        public boolean isZero() { return cents == 0; }
    }

    enum Status {
        MISSING, BAD;

        @com.fasterxml.jackson.annotation.JsonValue int code() { return 400; }
    }

    static class Stamped {
        public Instant changed = Instant.EPOCH;
        private String status = "new";

        public String getStatus() { return status; }
        public void setStatus(String given) { status = given; changed = Instant.now(); }
    }

    @JsonInclude(JsonInclude.Include.NON_NULL)
    static class Formatted { @JsonFormat(pattern = "yyyyMMdd") public LocalDate due = LocalDate.EPOCH; }

    record Lazy(@JsonIgnoreProperties({"hibernateLazyInitializer", "handler"}) Base base) {}

    static class Masked {
        private String card = "123456789";

        public String getCard() { return "*" + card.substring(card.length() - 4); }
    }

    @JsonInclude(JsonInclude.Include.NON_EMPTY)
    static class Defaults { public List<String> roles = List.of("reader"); }

    static class Aliased {
        private List<String> paid = new ArrayList<>(), notes;

        public List<String> getPaid() { return paid; }
        public List<String> getItems() { return paid; }
        public List<String> getSorted() { return paid.stream().sorted().toList(); }
        public List<String> getNotes() { return notes == null ? List.of() : notes; }
        public void setNotes(List<String> given) { notes = given; }
    }

    static class Loop { public List<Loop> next = new ArrayList<>(); }

    @JsonIdentityInfo(generator = ObjectIdGenerators.IntSequenceGenerator.class)
    static class Friend { public Set<Friend> friends = new HashSet<>(); }

    static class Parent { @JsonIgnoreProperties("parent") public List<Child> children = new ArrayList<>(); }
    static class Child extends Base { public Parent parent; }

    @JsonIgnoreProperties("listed")
    static class Bean {
        private final Object monitor = new Object();
        private final ReentrantLock lock = new ReentrantLock();
        private boolean isActive;
        private Instant mSeen;
        private int hash, listed, viaGetter;
        private transient int passing;
        @JsonIgnore private int ignored;

        public boolean isActive() { return isActive; }
        public void setActive(boolean active) { isActive = active; }
        public Instant getLastSeen() { return mSeen; }
        public void setLastSeen(Instant seen) { mSeen = seen; }
        @JsonIgnore public int getViaGetter() { return viaGetter; }
        @Override public int hashCode() { return hash = 7; }
    }

    static class ForOthers {
        private final long cents;

        ForOthers(long cents, String unused) { this.cents = cents; }
        public String getAmount() { return cents + " cents"; }
    }

    static class Order {
        private List<Line> lines = new ArrayList<>();

        public List<Line> getLines() { return lines; }
        public void setLines(List<Line> given) { (lines = given).forEach(it -> it.order = this); }
    }

    static class Line extends Base { private Order order; }
    static class Draft { public List<Note> notes = new ArrayList<>(); }
    static class Note extends Base { private Draft draft; }

    static class Cached extends Base {
        private String upper;

        String upper() { return upper == null ? upper = name.toUpperCase() : upper; }
    }

    static class Renamed {
        private List<String> paid = new ArrayList<>();
        private final transient List<String> seen = new ArrayList<>();

        public void setPaid(List<String> given) { paid = given; }
        public List<String> getItems() { return paid; }
        public List<String> getTags() { return seen; }
    }

    record Viewed(Collection<String> roles) {
        public Collection<String> roles() { return Collections.unmodifiableCollection(roles); }
    }

    record Redacted(Map<String, String> headers) {
        public Map<String, String> headers() { return Map.of("token", "*"); }
    }

    static class Open extends Base {
        private final Map<String, Object> rest = new HashMap<>();

        @JsonAnyGetter Map<String, Object> rest() { return rest; }
    }

    static class Extensible extends Open {
        @JsonAnySetter void put(String name, Object value) { rest().put(name, value); }
    }

    record Price(@JsonValue long cents, String currency) {
        @JsonCreator static Price of(long cents) { return new Price(cents, "EUR"); }
    }

    record Address(String host, int port) {
        @JsonCreator static Address of(String host) { return new Address(host, 80); }
        @Override public String toString() { return host; }
    }

    @JsonInclude(JsonInclude.Include.NON_EMPTY)
    record Sparse(String text, List<String> list,
        @JsonInclude(content = JsonInclude.Include.NON_NULL) Map<String, String> map) {}

    static class Unset {
        public JsonNode tree;
        public OptionalInt count;
        @JsonUnwrapped public Base base;
    }

    static final OffsetDateTime DATE = OffsetDateTime.parse("2030-01-02T03:04:05.12+02:00");
    static Quorate client;

    static <T> TypeReference<T> type(Class<T> type) {
        return new TypeReference<>() {
            @Override
            public java.lang.reflect.Type getType() { return type; }
        };
    }

    static <T> T read(Object stored, TypeReference<T> type) {
        client.value("v", Object.class).set(stored);
        return client.value("v", type).get().orElse(null);
    }

    static <T> T back(T value, TypeReference<T> type) {
        client.value("v", type).set(value);
        return client.value("v", type).get().orElse(null);
    }

    static void reads(Object stored, Object wanted) {
        var read = read(stored, type(wanted.getClass()));
        assert Objects.deepEquals(read, wanted) : stored + " is read as " + read;
    }

    static <T> void keeps(T value, TypeReference<T> type) {
        var back = back(value, type);
        assert Objects.deepEquals(back, value) : value + " comes back as " + back;
    }

    @SuppressWarnings("unchecked")
    static void keeps(Object... values) {
        for (var value : values) keeps(value, type((Class<Object>) value.getClass()));
    }

    static void unreadable(Object stored, Class<?>... types) {
        for (var type : types) unreadable(stored, type(type));
    }

    static void unreadable(Object stored, TypeReference<?> type) {
        try {
            throw new AssertionError(stored + " is read as " + read(stored, type) + ", a " + type.getType());
        } catch (UnreadableException error) {
            assert error.raw().length > 0;
        }
    }

    static <T> void refuses(T value, TypeReference<T> type, String words) {
        try {
            throw new AssertionError("not refused: " + words + ", but read as " + back(value, type));
        } catch (InvalidArgumentException error) {
            assert error.getMessage().contains(words) && error.getMessage().length() < 400 : error;
        }
    }

    static void with(Consumer<ObjectMapper> settings, Runnable checks) {
        try (var opened = client = Quorate.builder().namespace("rules").jackson(settings).connect()) {
            checks.run();
        }
    }

    public static void main(String[] arguments) {
        with(mapper -> {}, () -> {
            coercions();
            otherForms();
            types();
            orders();
            losses();
            ordinaryClasses();
        });
        settings();
    }

    static void coercions() {
        unreadable(1, Boolean.class, boolean.class, String.class, Color.class, Instant.class, Date.class,
            LocalDate.class, Character.class, AtomicBoolean.class, UUID.class, Locale.class);
        unreadable("1", Long.class, int.class, Double.class, Number.class, BigInteger.class, Color.class,
            Instant.class, Date.class, OptionalInt.class, AtomicLong.class, Indexed.class);
        unreadable("", Long.class, Boolean.class, Character.class, UUID.class, Instant.class, Color.class,
            BigDecimal.class, Duration.class, OptionalLong.class, byte[].class, int[].class);
        unreadable("true", Boolean.class, byte[].class);
        unreadable(true, String.class, Long.class, Double.class);
        unreadable(1.5, Long.class, String.class, BigInteger.class, Duration.class, Instant.class);
        unreadable(new byte[] {1}, String.class);
        unreadable(200, Byte.class);
        unreadable(1L << 31, Integer.class, Short.class, OptionalInt.class, AtomicInteger.class);
        unreadable((1L << 53) + 1, Double.class, Float.class);
        unreadable(1e300, Float.class);
        unreadable(List.of(1), boolean[].class, String[].class);
        unreadable(List.of("1"), int[].class, double[].class, Long[].class);
        unreadable(Arrays.asList(1, null), long[].class);
        unreadable(List.of("a", 1), new TypeReference<List<String>>() {});
        unreadable(Map.of("a", "1"), new TypeReference<Map<String, Long>>() {});
        unreadable(Map.of("small", "1", "large", 1), Counts.class);
        unreadable(Collections.singletonMap("small", null), Counts.class);
        unreadable(Map.of("born", 0, "kind", "dog", "tricks", List.of(1)), Animal.class);
    }

    /** Those of the first clients, and of other languages. */
    static void otherForms() {
        reads(Map.of("small", 1, "unknown", 2), new Counts(1, 0, Optional.empty()));
        reads(5, 5.0);
        reads(5, new BigDecimal(5));
        reads(19.95, new BigDecimal("19.95"));
        reads(0.1, 0.1f);
        reads("PT-1M-30S", Duration.ofSeconds(-90));
        reads(1_500_000_000, Duration.ofMillis(1500));
        reads(new byte[16], new UUID(0, 0));
        reads(DATE.toString(), DATE.toInstant());
        reads("2030-01-02T01:04:05.120+00:00", Date.from(DATE.toInstant()));
        assert read(List.of("b", "a"), new TypeReference<Set<String>>() {}).equals(Set.of("a", "b"));
    }

    static void types() {
        var date = Date.from(DATE.toInstant());
        keeps('x', 0.1f, Double.NaN, (byte) -1, new int[] {1}, new float[] {0.1f}, new char[] {'a'},
            new boolean[] {true}, Year.of(2030), YearMonth.of(2030, 1), Period.ofDays(-1), Locale.GERMANY,
            java.net.URI.create(""), Currency.getInstance("EUR"), ZoneOffset.ofHours(1),
            new java.sql.Date(date.getTime()), new java.sql.Time(1000), OptionalInt.of(1),
            Duration.ofMillis(-60_500));
        keeps(new Annotated(1, 2L, true, BigInteger.TEN.pow(30), Duration.ofMinutes(3), date,
            DATE.toLocalDate(), Indexed.SECOND, Code.ONE));
        var dog = new Dog(DATE, Set.of("sit", "beg"));
        keeps(Optional.of(dog), new TypeReference<Optional<Animal>>() {});
        keeps(Optional.empty(), new TypeReference<Optional<String>>() {});
        keeps(new Box<Animal>(dog), new TypeReference<Box<Animal>>() {});
        keeps(Set.of(dog, new Dog(1L, Set.of())), new TypeReference<Set<Animal>>() {});
        keeps(new Tagged(Set.of(1, 2L, new Point(1, 2)), new HashSet<>(Set.of("b", "a")), null));
        keeps(List.of(5L, 1.5, Map.of("a", DATE), DATE.toString()), type(Object.class));
        keeps(List.of(5L, 1.5), new TypeReference<List<Number>>() {});
        keeps(new ObjectMapper().createObjectNode().put("a", 1.5).put("b", 1));
        assert read(Map.of("born", DATE, "kind", "dog", "tricks", dog.tricks), type(Animal.class))
            .equals(dog);
        assert back(new AtomicLong(1L << 40), type(AtomicLong.class)).get() == 1L << 40;
        assert back(DATE.atZoneSameInstant(ZoneId.of("Asia/Tokyo")), type(ZonedDateTime.class))
            .equals(DATE.atZoneSameInstant(ZoneOffset.ofHours(9)));
        assert back(GregorianCalendar.from(DATE.toZonedDateTime()), type(Calendar.class))
            .getTime().equals(date);
    }

    static void orders() {
        var linked = new LinkedHashSet<>(List.of("b", "c", "a"));
        var map = new LinkedHashMap<String, Object>();
        linked.forEach(it -> map.put(it, 1L));
        var any = type(Object.class);
        for (var set : List.of(linked, map.keySet(), new TreeSet<>(linked).descendingSet())) {
            assert read(List.of(new Box<>(set)), any).toString().equals("[{content=[a, b, c]}]");
        }
        assert read(EnumSet.allOf(Color.class), any).equals(List.of("GREEN", "RED"));
        assert read(Map.of(10, 1, 9, 1, 100, 1), any).toString().equals("{10=1, 100=1, 9=1}");
        assert read(Collections.unmodifiableMap(map), any).toString().equals("{b=1, c=1, a=1}");
        assert back(linked, new TypeReference<LinkedHashSet<String>>() {}).toString().equals("[b, c, a]");
    }

    static void losses() {
        var any = type(Object.class);
        var secretive = new Secretive();
        back(secretive, type(Secretive.class));
        secretive.pin = 1234;
        refuses(secretive, type(Secretive.class), "value.pin");
        refuses(Map.of("k", List.of(new Box<>(Optional.of(secretive)))), any, "value.k[0].content.pin");
        refuses(new Closed(), any, "value.pin");
        refuses(new Derived(), type(Base.class), "value.extra");
        refuses(new Box<Base>(new Derived()), new TypeReference<Box<Base>>() {}, "value.content.extra");
        refuses(List.of(new Derived()), new TypeReference<List<Base>>() {}, "@JsonTypeInfo");
        refuses(new Amount(5, 0), any, "value.cents");
        refuses(new Masked(), type(Masked.class), "value.card");
        refuses(new Stamped(), any, "value.changed");
        refuses(new Box<>(List.of(Status.MISSING, Status.BAD)), any, "its own @JsonValue");
        refuses(Map.<String, Base>entry("k", new Derived()),
            new TypeReference<Map.Entry<String, Base>>() {}, "extra");
        refuses(new com.fasterxml.jackson.databind.node.DecimalNode(BigDecimal.ONE), any, "as a text");
        var formatted = new Formatted();
        formatted.due = null;
        refuses(formatted, any, "value.due");
        refuses(new Lazy(new Derived()), type(Lazy.class), "value.base.extra");
        refuses(List.of(Map.entry(new Point(1, 2), 1)), any, "a key of the class Point");
        var scales = new java.util.TreeSet<BigDecimal>(java.util.Comparator.comparing(BigDecimal::scale));
        scales.addAll(List.of(new BigDecimal("1.0"), new BigDecimal("1.00")));
        refuses(scales, new TypeReference<java.util.TreeSet<BigDecimal>>() {}, "other members");
        var defaults = new Defaults();
        defaults.roles = List.of();
        refuses(defaults, type(Defaults.class), "value.roles");
        refuses(List.of(new java.io.File("a")), any, "relative");
        refuses(java.util.regex.Pattern.compile("a", 2), any, "flags");
        refuses(new SimpleTimeZone(3_600_000, "Own"), any, "TimeZone");
        refuses(java.util.concurrent.CompletableFuture.completedFuture(1), any, "CompletableFuture");
        refuses(com.google.common.collect.ImmutableMultimap.of("a", 1), any, "Multimap would be lost");
        refuses(new Redacted(Map.of("token", "secret")), any, "value.headers");
        refuses(new Price(5, "USD"), any, "value.currency");
        refuses(Map.of(new Address("a", 443), 1), any, "a key of the class Address");
        var open = new Open();
        open.rest.put("more", 1);
        refuses(open, any, "value.rest");
        var note = new Note();
        (note.draft = new Draft()).notes.add(note);
        refuses(note.draft, any, "value.notes[0].draft");
        var tags = new Tags();
        tags.owner = "ann";
        refuses(tags, type(Tags.class), "value.owner");
        refuses(BitSet.valueOf(new long[] {5}), any, "BitSet");
        refuses(new Box<>(BigInteger.TWO.pow(63)), any, "value.content: a BigInteger");
        refuses(Map.of(new Point(1, 2), 1), any, "a key of the class Point");
        refuses(Map.of(1, "a", "1", "b"), any, "key");
        refuses(List.of("a\ud800"), any, "surrogate");
        refuses(Map.of("\udc00", 1), any, "surrogate");
        var loop = new Loop();
        loop.next.add(loop);
        refuses(loop, any, "contains itself");
        var list = new ArrayList<Object>();
        list.add(list);
        refuses(list, any, "contains itself");
    }

    static void ordinaryClasses() {
        var bean = new Bean();
        bean.setActive(true);
        bean.setLastSeen(DATE.toInstant().plusNanos(1));
        bean.listed = bean.viaGetter = bean.passing = bean.ignored = bean.hashCode();
        assert back(bean, type(Bean.class)).getLastSeen().equals(DATE.toInstant());
        assert back(new Base() {{ name = "b"; }}, type(Base.class)).name.equals("b");
        assert read(new Derived(), type(Derived.class)).extra == 1;
        assert read(new ForOthers(5, ""), type(Object.class)).equals(Map.of("amount", "5 cents"));
        unreadable(new ForOthers(5, ""), ForOthers.class);
        unreadable(DATE.toInstant(), LocalDate.class);
        assert back(new IllegalStateException("x"), type(Exception.class)).getMessage().equals("x");
        client.value("v", new TypeReference<List<Place>>() {}).set(List.of(new Point(1, 2)));
        assert client.value("v", Point[].class).get().get()[0].equals(new Point(1, 2));
        var aliased = new Aliased();
        aliased.paid.add("x");
        assert back(aliased, type(Aliased.class)).paid.equals(List.of("x"));
        var renamed = new Renamed();
        renamed.paid.add("x");
        renamed.seen.add("y");
        renamed = back(renamed, type(Renamed.class));
        assert renamed.paid.equals(List.of("x")) && renamed.seen.equals(List.of("y"));
        var order = new Order();
        order.setLines(List.of(new Line(), new Line()));
        order = back(order, type(Order.class));
        assert order.lines.get(1).order == order;
        var cached = new Cached();
        assert cached.upper().equals(back(cached, type(Cached.class)).upper());
        var open = new Extensible();
        open.put("more", new LinkedHashSet<>(List.of("b", "a")));
        assert back(open, type(Extensible.class)).rest().equals(Map.of("more", List.of("a", "b")));
        assert back(new Viewed(new LinkedHashSet<>(List.of("b", "a"))), type(Viewed.class)).roles.size() == 2;
        keeps(new Price(5, "EUR"));
        keeps(Map.of(new Address("a", 80), 1), new TypeReference<Map<Address, Integer>>() {});
        var sparse = new Sparse("", List.of(), new HashMap<>(Map.of("a", "b")));
        sparse.map.put("none", null);
        assert back(sparse, type(Sparse.class)).equals(new Sparse(null, null, Map.of("a", "b")));
        assert back(new Unset(), type(Unset.class)).tree.isNull();
        var friend = new Friend();
        friend.friends.addAll(List.of(friend, new Friend()));
        var back = back(friend, type(Friend.class));
        assert back.friends.size() == 2 && back.friends.contains(back);
        var child = new Child();
        (child.parent = new Parent()).children.add(child);
        assert back(child.parent, type(Parent.class)).children.size() == 1;
    }

    static void settings() {
        with(mapper -> mapper.enable(SerializationFeature.WRITE_ENUMS_USING_INDEX)
            .enable(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS)
            .disable(SerializationFeature.WRITE_DATE_TIMESTAMPS_AS_NANOSECONDS)
            .disable(DeserializationFeature.READ_DATE_TIMESTAMPS_AS_NANOSECONDS)
            .disable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
            .setVisibility(PropertyAccessor.FIELD, JsonAutoDetect.Visibility.ANY)
            .registerModule(new SimpleModule().addSerializer(Long.class, ToStringSerializer.instance)
                .addSerializer(java.io.File.class, ToStringSerializer.instance)
                .addSerializer(BigInteger.class, ToStringSerializer.instance))
            .coercionConfigFor(LogicalType.Boolean)
            .setCoercion(CoercionInputShape.Integer, CoercionAction.TryConvert), () -> {
                keeps(Color.GREEN, 5L, Duration.ofMillis(-5), BigInteger.TEN, BigInteger.TEN.pow(30));
                keeps(new java.io.File("a"));
                reads(1, true);
                reads(Collections.singletonMap("x", null), new Point(0, 0));
                assert read(new Closed(), type(Object.class)).equals(Map.of("pin", 7L));
            });
    }
}
