package quorate;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonSerializer;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.deser.std.UntypedObjectDeserializer;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.ser.std.ToStringSerializer;
import com.fasterxml.jackson.dataformat.cbor.CBORGenerator;
import com.fasterxml.jackson.dataformat.cbor.CBORParser;
import com.fasterxml.jackson.dataformat.cbor.databind.CBORMapper;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import java.io.IOException;
import java.lang.reflect.Type;
import java.math.BigDecimal;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.Date;
import java.util.UUID;
import java.util.function.Function;

/** Keys and values as the CBOR that all languages share. */
final class Values {
    private static final int DATE_TAG = 0;
    private static final byte[] UNREADABLE_TAG = {(byte) 0xd8, 24};
    final ObjectMapper mapper;

    Values() {
        var module = new SimpleModule("quorate")
            .addSerializer(OffsetDateTime.class, date(it -> it))
            .addSerializer(ZonedDateTime.class, date(ZonedDateTime::toOffsetDateTime))
            .addSerializer(Instant.class, date(it -> it.atOffset(ZoneOffset.UTC)))
            .addSerializer(Date.class, date(it -> Instant.ofEpochMilli(it.getTime())
                .atOffset(ZoneOffset.UTC)))
            .addSerializer(UUID.class, ToStringSerializer.instance)
            .addSerializer(BigDecimal.class, ToStringSerializer.instance)
            .addKeySerializer(Number.class, new JsonSerializer<Number>() {
                @Override
                public void serialize(Number key, JsonGenerator out, SerializerProvider all)
                    throws IOException {
                    out.writeFieldName(key.toString());
                }
            })
            .addDeserializer(Object.class, new UntypedObjectDeserializer((JavaType) null, null) {
                @Override
                public Object deserialize(JsonParser in, DeserializationContext context) throws IOException {
                    return in instanceof CBORParser cbor && cbor.getCurrentTag() == DATE_TAG
                        ? OffsetDateTime.parse(in.getText()) : super.deserialize(in, context);
                }
            });
        mapper = CBORMapper.builder().addModules(new JavaTimeModule(), module)
            .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
            .disable(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS)
            .disable(DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT).build();
    }

    private static <T> JsonSerializer<T> date(Function<T, OffsetDateTime> convert) {
        return new JsonSerializer<>() {
            @Override
            public void serialize(T date, JsonGenerator out, SerializerProvider all) throws IOException {
                if (out instanceof CBORGenerator cbor) cbor.writeTag(DATE_TAG);
                var time = convert.apply(date).truncatedTo(ChronoUnit.MICROS);
                out.writeString(DateTimeFormatter.ISO_OFFSET_DATE_TIME.format(time));
            }
        };
    }

    <T> Codec<T> codec(Type of) {
        var type = mapper.constructType(of);
        // The members of a container get their type ids only if the writer knows the declared type.
        var writer = type.isContainerType() ? mapper.writerFor(type) : mapper.writer();
        var reader = mapper.readerFor(type);
        return new Codec<>(value -> {
            try {
                return writer.writeValueAsBytes(value);
            } catch (IOException error) {
                throw QuorateException.invalid("cannot encode it: " + error.getMessage()).because(error);
            }
        }, (raw, in) -> {
            byte[] data = Codec.BYTES.read().apply(raw, in);
            try {
                if (Arrays.equals(Arrays.copyOf(data, 2), UNREADABLE_TAG)) {
                    throw new IOException("the stored bytes are no value");
                }
                return reader.readValue(data);
            } catch (IOException | RuntimeException cause) {
                var error = new UnreadableException(
                    "not a " + type.toCanonical() + ": " + cause.getMessage(), Retry.NEVER);
                error.raw = data;
                in.note(error.because(cause));
                return null;
            }
        });
    }
}
