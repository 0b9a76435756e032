package quorate;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.ObjectWriter;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.dataformat.cbor.databind.CBORMapper;
import com.fasterxml.jackson.datatype.jdk8.Jdk8Module;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import java.io.IOException;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.stream.Collectors;

/**
 * Converts keys and values to and from the CBOR that all languages share. Its helpers are Cbor, Forms,
 * LossChecker, ReadState, Shapes, SortingSerializer, StrictDeserializer, UnknownFields and Untyped. They use
 * only what Jackson 2.13 has, since a framework may choose the version.
 */
final class Values {
    static final int DEPTH_MAX = 16;
    private static final byte[] UNREADABLE_TAG = {(byte) 0xd8, 24};
    private static final String TOO_DEEP = "cannot encode it: the value contains itself, or is nested deeper "
        + "than " + DEPTH_MAX + " levels. Mark the field that leads back as transient or @JsonIgnore";
    final ObjectMapper mapper = CBORMapper.builder()
        .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
        .disable(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS)
        .disable(DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
        .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
        .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
        .enable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES).build();
    /** Writes a value of any class, such as a task's result. */
    final Codec<Object> any = new Codec<>(it -> codec(Object.class, false).write().apply(it), null);
    private final LossChecker losses = new LossChecker(mapper);
    private final UnknownFields unknownFields = new UnknownFields(mapper);

    Values() {
        var module = new SimpleModule("quorate") {
            @Override
            public void setupModule(SetupContext context) {
                // Set up the Jdk8Module under our name. Under its own, Jackson would ignore one that the
                // program adds.
                new Jdk8Module().setupModule(context);
                super.setupModule(context);
            }
        };
        Forms.addTo(module);
        SortingSerializer.addTo(module);
        StrictDeserializer.addTo(module, mapper);
        Untyped.addTo(module);
        mapper.registerModules(new JavaTimeModule(), module);
    }

    /**
     * Returns the codec for a type. Set {@code byBytes} for keys and other data that the service finds by its
     * bytes: such data keeps the earlier forms, in which it may be stored already.
     */
    <T> Codec<T> codec(Type javaType, boolean byBytes) {
        var type = mapper.constructType(javaType);
        var untyped = byBytes ? mapper.writer().withAttribute(Forms.EARLIER_FORMS, true) : mapper.writer();
        // With writerFor, Jackson would write only what the declared class of each member has.
        var declared = untyped.forType(type);
        // Members get their type ids only if the writer knows the declared type.
        var other = type.isContainerType() || type.isReferenceType() ? declared : untyped;
        var reader = mapper.readerFor(type);
        return new Codec<>(value -> {
            var writer = value != null && type.hasRawClass(value.getClass()) ? declared : other;
            try {
                return write(writer, type, value);
            } catch (IOException error) {
                throw QuorateException.invalid(reason(error)).because(error);
            } catch (StackOverflowError error) {
                throw QuorateException.invalid(TOO_DEEP);
            }
        }, (raw, in) -> {
            byte[] data = Codec.BYTES.read().apply(raw, in);
            try {
                return read(reader, other, data);
            } catch (IOException | RuntimeException cause) {
                var error = new UnreadableException(
                    "not a " + type.toCanonical() + ": " + cause.getMessage(), Retry.NEVER);
                error.raw = data;
                in.note(error.because(cause));
                return null;
            }
        }, data -> unknownFields.namesIn(data, type));
    }

    private byte[] write(ObjectWriter writer, JavaType type, Object value) throws IOException {
        var out = new SortingSerializer.Output(type, losses.check(value, type));
        writer.writeValue(out, value);
        byte[] data = out.toByteArray();
        if (!Cbor.hasFraction(data)) return data;
        throw new IOException("a serializer, @JsonFormat or JsonNode writes a BigDecimal as a number, which "
            + "has no stored form. Write it as a text, or as a double");
    }

    private static <T> T read(ObjectReader reader, ObjectWriter writer, byte[] data) throws IOException {
        if (Arrays.equals(Arrays.copyOf(data, 2), UNREADABLE_TAG)) {
            throw new IOException("the stored bytes are no value");
        }
        var reading = new ReadState(data);
        T value = reader.withAttribute(ReadState.class, reading).readValue(data);
        reading.checkConversions(writer, value);
        return value;
    }

    private static String reason(IOException error) {
        var text = error instanceof JsonProcessingException it ? it.getOriginalMessage() : error.getMessage();
        if (!(error instanceof JsonMappingException mapping) || mapping.getPath().isEmpty()) {
            return "cannot encode it: " + text;
        }
        if (mapping.getPath().size() > 2 * DEPTH_MAX) return TOO_DEEP;
        return mapping.getPath().stream()
            .map(it -> it.getFieldName() == null ? "[" + it.getIndex() + "]" : "." + it.getFieldName())
            .collect(Collectors.joining("", "cannot encode value", ": " + text));
    }
}
