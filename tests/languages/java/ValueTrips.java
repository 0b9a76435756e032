import java.math.*;
import java.sql.Timestamp;
import java.time.*;
import java.util.*;
import java.util.function.Supplier;
import java.util.stream.*;
import quorate.Quorate;

/** Puts generated values, and reads them back. Its arguments are the seed and the number of values. */
public class ValueTrips {
    record Part(String name, Set<Long> numbers, Optional<Duration> pause) {}

    record All(boolean flag, byte tiny, short small, int whole, long large, float single, double real,
        char letter, String text, BigInteger big, BigDecimal price, UUID id, Instant moment,
        OffsetDateTime local, LocalDate day, LocalTime time, Duration pause, Date date, Timestamp stamp,
        DayOfWeek weekday, Optional<Part> part, OptionalInt count, OptionalLong total, OptionalDouble share,
        Set<Part> parts, EnumSet<Month> months, List<Set<String>> groups, Set<Object> mixed,
        LinkedHashSet<String> ranking, Map<Integer, Part> byNumber, Map<UUID, Number> byId,
        Map<Month, Long> byMonth, Map<LocalDate, Long> byDay, Map<Duration, Long> byPause, Object any) {}

    static Random random;

    static long number() { return random.nextLong() >> random.nextInt(64); }

    /** Of each width that CBOR has. */
    static double real() {
        return switch (random.nextInt(5)) {
            case 0 -> Math.scalb((double) random.nextInt(-2047, 2048), random.nextInt(-26, 8));
            case 1 -> random.nextFloat();
            case 2 -> List.of(-0.0, Double.NEGATIVE_INFINITY, Double.MIN_VALUE).get(random.nextInt(3));
            default -> random.nextGaussian();
        };
    }

    static String text() {
        var pieces = List.of("a", "Z", "5", " ", "\0", "ü", "\uff21", "😀", "null", "0123456789");
        return String.join("", some(() -> pieces.get(random.nextInt(pieces.size()))));
    }

    static Instant moment() {
        int step = List.of(1, 1000, 100_000, 1_000_000).get(random.nextInt(4));
        return Instant.ofEpochSecond(random.nextLong(-60_000_000_000L, 200_000_000_000L),
            random.nextInt(1_000_000) / step * step * 1000L);
    }

    static OffsetDateTime local() {
        return moment().atOffset(ZoneOffset.ofTotalSeconds(900 * random.nextInt(-8, 9)));
    }

    static Duration pause() { return Duration.ofNanos(number()); }

    static Month month() { return Month.of(random.nextInt(1, 13)); }

    static UUID id() { return new UUID(number(), number()); }

    static Part part() { return new Part(text(), set(ValueTrips::number), maybe(ValueTrips::pause)); }

    static Object any(int depth) {
        return switch (random.nextInt(depth == 0 ? 5 : 7)) {
            case 0 -> number();
            case 1 -> real();
            case 2 -> text();
            case 3 -> local();
            case 4 -> random.nextBoolean();
            case 5 -> some(() -> any(depth - 1));
            default -> map(ValueTrips::text, () -> any(depth - 1));
        };
    }

    static <T> List<T> some(Supplier<T> one) {
        return Stream.generate(one).limit(random.nextInt(6)).toList();
    }

    static <T> Optional<T> maybe(Supplier<T> one) { return some(one).stream().findFirst(); }

    static <T> Set<T> set(Supplier<T> one) {
        var members = some(one);
        return random.nextBoolean() ? new LinkedHashSet<>(members) : Set.copyOf(members);
    }

    static <K, V> Map<K, V> map(Supplier<K> key, Supplier<V> value) {
        var map = new HashMap<K, V>(1 << random.nextInt(8));
        some(key).forEach(it -> map.put(it, value.get()));
        return map;
    }

    static All all() {
        var months = EnumSet.noneOf(Month.class);
        months.addAll(some(ValueTrips::month));
        return new All(random.nextBoolean(), (byte) number(), (short) number(), (int) number(), number(),
            (float) real(), real(), (char) random.nextInt(0xd800), text(), BigInteger.valueOf(number()),
            BigDecimal.valueOf(number(), random.nextInt(-30, 30)), id(), moment(), local(),
            local().toLocalDate(), local().toLocalTime(), pause(), Date.from(moment()),
            Timestamp.from(moment()), local().getDayOfWeek(), maybe(ValueTrips::part),
            random.ints(random.nextInt(2)).findAny(), random.longs(random.nextInt(2)).findAny(),
            random.doubles(random.nextInt(2)).findAny(), set(ValueTrips::part), months,
            some(() -> set(ValueTrips::text)), set(() -> any(2)), new LinkedHashSet<>(some(ValueTrips::text)),
            map(random::nextInt, ValueTrips::part),
            map(ValueTrips::id, () -> random.nextBoolean() ? (Number) number() : (Number) real()),
            map(ValueTrips::month, ValueTrips::number), map(() -> local().toLocalDate(), ValueTrips::number),
            map(ValueTrips::pause, ValueTrips::number), any(3));
    }

    public static void main(String[] arguments) {
        random = new Random(Long.parseLong(arguments[0]));
        try (var client = Quorate.builder().namespace("trips").connect()) {
            var map = client.map("all", Long.class, All.class);
            for (long key = 0; key < Long.parseLong(arguments[1]); key++) {
                var value = all();
                map.put(key, value);
                var back = map.get(key).get();
                assert back.equals(value) : value + " comes back as " + back;
                assert List.copyOf(back.ranking).equals(List.copyOf(value.ranking)) : value;
                assert map.compareAndSet(key, back, back) : value;
            }
        }
    }
}
