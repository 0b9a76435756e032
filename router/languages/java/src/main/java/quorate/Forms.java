package quorate;

import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.databind.BeanProperty;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.JsonSerializer;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.ser.ContextualSerializer;
import com.fasterxml.jackson.databind.ser.std.NumberSerializer;
import com.fasterxml.jackson.databind.ser.std.StdScalarSerializer;
import com.fasterxml.jackson.databind.ser.std.ToStringSerializer;
import com.fasterxml.jackson.dataformat.cbor.CBORGenerator;
import com.fasterxml.jackson.datatype.jsr310.ser.DurationSerializer;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.sql.Timestamp;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.temporal.ChronoUnit;
import java.util.Date;
import java.util.UUID;
import java.util.function.BiFunction;
import java.util.function.Function;

/** Writes the types whose form in values.json is not Jackson's own. */
final class Forms {
    /** The key of a writer attribute. If it is set, negative durations keep Java's own spelling. */
    static final Object EARLIER_FORMS = new Object();

    private Forms() {}

    static void addTo(SimpleModule module) {
        module.addSerializer(dateSerializer(OffsetDateTime.class, it -> it))
            .addSerializer(dateSerializer(ZonedDateTime.class, ZonedDateTime::toOffsetDateTime))
            .addSerializer(dateSerializer(Instant.class, it -> it.atOffset(ZoneOffset.UTC)))
            .addSerializer(dateSerializer(Date.class, it -> toInstant(it).atOffset(ZoneOffset.UTC)))
            .addSerializer(UUID.class, ToStringSerializer.instance)
            .addSerializer(BigDecimal.class, ToStringSerializer.instance)
            .addSerializer(BigInteger.class, new BigIntegers())
            .addSerializer(new Durations(DurationSerializer.INSTANCE, JsonFormat.Shape.ANY))
            .addKeySerializer(Number.class,
                keySerializer((Number it, SerializerProvider provider) -> it.toString()))
            .addKeySerializer(Duration.class, keySerializer(Forms::formatDuration));
    }

    /** Converts a date without {@code toInstant}, which java.sql.Date and java.sql.Time do not support. */
    private static Instant toInstant(Date date) {
        boolean hasNanos = date.getClass() != Date.class && date instanceof Timestamp;
        var instant = Instant.ofEpochMilli(date.getTime());
        return hasNanos ? instant.plusNanos(((Timestamp) date).getNanos() % 1_000_000) : instant;
    }

    /**
     * Formats a duration with one leading sign. Java's own text has a sign in each part, as in PT-1M-30S,
     * which Python cannot read.
     */
    private static String formatDuration(Duration duration, SerializerProvider provider) {
        boolean keeps = !duration.isNegative() || provider.getAttribute(EARLIER_FORMS) != null;
        return keeps ? duration.toString() : "-" + duration.toString().replace("-", "");
    }

    private static <T> JsonSerializer<T> dateSerializer(Class<T> type, Function<T, OffsetDateTime> convert) {
        return new StdScalarSerializer<>(type) {
            @Override
            public void serialize(T date, JsonGenerator out, SerializerProvider provider) throws IOException {
                if (out instanceof CBORGenerator cbor) cbor.writeTag(Cbor.DATE_TAG);
                var time = convert.apply(date).truncatedTo(ChronoUnit.MICROS);
                out.writeString(DateTimeFormatter.ISO_OFFSET_DATE_TIME.format(time));
            }
        };
    }

    private static <T> JsonSerializer<T> keySerializer(BiFunction<T, SerializerProvider, String> convert) {
        return new JsonSerializer<>() {
            @Override
            public void serialize(T key, JsonGenerator out, SerializerProvider provider) throws IOException {
                out.writeFieldName(convert.apply(key, provider));
            }
        };
    }

    private static final class BigIntegers extends NumberSerializer {
        BigIntegers() { super(BigInteger.class); }

        @Override
        public void serialize(Number number, JsonGenerator out, SerializerProvider provider)
            throws IOException {
            if (((BigInteger) number).bitLength() >= Long.SIZE) {
                throw JsonMappingException.from(out, "a BigInteger has more than 64 bits. Store it as a text:"
                    + " use BigDecimal, or give the field @JsonFormat(shape = STRING)");
            }
            out.writeNumber(number.longValue());
        }
    }

    private static final class Durations extends StdScalarSerializer<Duration>
        implements ContextualSerializer {
        private final DurationSerializer delegate;
        private final JsonFormat.Shape shape;

        Durations(DurationSerializer delegate, JsonFormat.Shape shape) {
            super(Duration.class);
            this.delegate = delegate;
            this.shape = shape;
        }

        @Override
        public JsonSerializer<?> createContextual(SerializerProvider provider, BeanProperty field)
            throws JsonMappingException {
            return new Durations((DurationSerializer) delegate.createContextual(provider, field),
                findFormatOverrides(provider, field, Duration.class).getShape());
        }

        @Override
        public void serialize(Duration value, JsonGenerator out, SerializerProvider provider)
            throws IOException {
            boolean isText = shape == JsonFormat.Shape.STRING || shape == JsonFormat.Shape.ANY
                && !provider.isEnabled(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS);
            if (isText) out.writeString(formatDuration(value, provider));
            else delegate.serialize(value, out, provider);
        }
    }
}
