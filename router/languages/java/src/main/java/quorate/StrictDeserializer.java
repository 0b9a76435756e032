package quorate;

import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.util.JsonParserDelegate;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.BeanProperty;
import com.fasterxml.jackson.databind.DeserializationConfig;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.annotation.JsonSerialize;
import com.fasterxml.jackson.databind.cfg.CoercionInputShape;
import com.fasterxml.jackson.databind.deser.BeanDeserializerBuilder;
import com.fasterxml.jackson.databind.deser.BeanDeserializerModifier;
import com.fasterxml.jackson.databind.deser.std.DelegatingDeserializer;
import com.fasterxml.jackson.databind.deser.std.EnumDeserializer;
import com.fasterxml.jackson.databind.deser.std.PrimitiveArrayDeserializers;
import com.fasterxml.jackson.databind.deser.std.StdScalarDeserializer;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.type.LogicalType;
import com.fasterxml.jackson.databind.type.ReferenceType;
import com.fasterxml.jackson.databind.util.ClassUtil;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.sql.Time;
import java.sql.Timestamp;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.time.Year;
import java.time.ZonedDateTime;
import java.util.Date;
import java.util.List;
import java.util.OptionalDouble;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Wraps Jackson's own deserializers of scalars, which accept 5 as true and "" as null. Jackson's switches
 * against that would also refuse what its annotations write. {@link ReadState} decides the doubtful cases.
 */
final class StrictDeserializer extends DelegatingDeserializer {
    private static final Pattern NUMBER = Pattern.compile("\\s*[-+]?\\d+(\\.\\d*)?\\s*");
    private static final String JACKSON = ObjectMapper.class.getPackageName().replace("databind", "");
    private final Settings settings;
    /** The boxed type to read; for an array, the type of its elements. */
    private final Class<?> type;
    private final Kind kind;
    private final JsonFormat.Value format;
    private final boolean hasOwnWriter;

    private enum Kind {
        BOOLEAN(Boolean.class, AtomicBoolean.class),
        INTEGER(Byte.class, Short.class, Integer.class, Long.class, BigInteger.class, AtomicInteger.class,
            AtomicLong.class, OptionalInt.class, OptionalLong.class),
        REAL(Float.class, Double.class, OptionalDouble.class),
        NUMBER(Number.class),
        NUMBER_OR_TEXT(BigDecimal.class, Year.class),
        BYTES_OR_TEXT(UUID.class),
        BYTES(ByteBuffer.class),
        TEXT;

        private final List<Class<?>> types;

        Kind(Class<?>... types) { this.types = List.of(types); }

        boolean has(JsonToken token) {
            return switch (this) {
                case BOOLEAN -> token.isBoolean();
                case INTEGER, REAL, NUMBER -> token.isNumeric(); // Jackson itself refuses 1.5 as an integer.
                case NUMBER_OR_TEXT -> token.isNumeric() || TEXT.has(token);
                case BYTES_OR_TEXT -> BYTES.has(token) || TEXT.has(token);
                case BYTES -> token == JsonToken.VALUE_EMBEDDED_OBJECT;
                case TEXT -> token == JsonToken.VALUE_STRING;
            };
        }
    }

    /** What the program has set in the mapper. */
    private static final class Settings {
        private final ObjectMapper mapper;
        /** Asking for a coercion changes a mapper, which other threads may be using. */
        private ObjectMapper copy;

        Settings(ObjectMapper mapper) { this.mapper = mapper; }

        synchronized boolean namesCoercion(Class<?> type, LogicalType logical, CoercionInputShape from) {
            if (copy == null) copy = mapper.copy();
            return copy.coercionConfigFor(type).findAction(from) != null
                || copy.coercionConfigDefaults().findAction(from) != null
                || logical != null && copy.coercionConfigFor(logical).findAction(from) != null;
        }
    }

    private StrictDeserializer(
        JsonDeserializer<?> delegate, Settings settings, JsonFormat.Value format, boolean hasOwnWriter) {
        super(delegate);
        this.settings = settings;
        this.format = format;
        this.hasOwnWriter = hasOwnWriter;
        var element = handledType().isArray() ? handledType().getComponentType() : handledType();
        type = element.isPrimitive() ? ClassUtil.wrapperType(element) : element;
        kind = Stream.of(Kind.values()).filter(it -> it.types.contains(type)).findAny().orElse(Kind.TEXT);
    }

    @SuppressWarnings("unchecked")
    static void addTo(SimpleModule module, ObjectMapper mapper) {
        var settings = new Settings(mapper);
        var none = JsonFormat.Value.empty();
        for (var element : List.of(
            boolean.class, byte.class, short.class, int.class, long.class, float.class, double.class)) {
            module.addDeserializer((Class<Object>) element.arrayType(),
                new StrictDeserializer(PrimitiveArrayDeserializers.forType(element), settings, none, false));
        }
        module.setDeserializerModifier(new BeanDeserializerModifier() {
            @Override
            public JsonDeserializer<?> modifyDeserializer(
                DeserializationConfig config, BeanDescription bean, JsonDeserializer<?> base) {
                boolean isScalar = base instanceof StdScalarDeserializer || base.handledType() == Time.class;
                return isScalar && base.getClass().getName().startsWith(JACKSON)
                    && Shapes.isJdkType(base.handledType()) && base.handledType() != Object.class
                    ? new StrictDeserializer(base, settings, none, false) : base;
            }

            @Override
            public BeanDeserializerBuilder updateBuilder(
                DeserializationConfig config, BeanDescription bean, BeanDeserializerBuilder builder) {
                Shapes.skipDerived(bean, builder);
                return builder;
            }

            /** Jackson counts OptionalInt and similar types as references. */
            @Override
            public JsonDeserializer<?> modifyReferenceDeserializer(DeserializationConfig config,
                ReferenceType type, BeanDescription bean, JsonDeserializer<?> base) {
                return modifyDeserializer(config, bean, base);
            }

            @Override
            public JsonDeserializer<?> modifyEnumDeserializer(
                DeserializationConfig config, JavaType type, BeanDescription bean, JsonDeserializer<?> base) {
                return base.getClass() == EnumDeserializer.class
                    ? new StrictDeserializer(base, settings, none, false) : base;
            }
        });
    }

    @Override
    protected JsonDeserializer<?> newDelegatingInstance(JsonDeserializer<?> delegate) {
        return new StrictDeserializer(delegate, settings, format, hasOwnWriter);
    }

    @Override
    public JsonDeserializer<?> createContextual(DeserializationContext context, BeanProperty field)
        throws JsonMappingException {
        var delegate = context.handleSecondaryContextualization(
            _delegatee, field, context.constructType(handledType()));
        return new StrictDeserializer(delegate, settings, findFormatOverrides(context, field, handledType()),
            field != null && field.getAnnotation(JsonSerialize.class) != null);
    }

    /** A missing field keeps its default, although a null for a primitive is refused. */
    @Override
    public Object getAbsentValue(DeserializationContext context) throws JsonMappingException {
        return handledType().isPrimitive()
            ? ClassUtil.defaultValue(handledType()) : _delegatee.getAbsentValue(context);
    }

    @Override
    public Object deserialize(JsonParser in, DeserializationContext context) throws IOException {
        var token = in.currentToken();
        if (token == JsonToken.VALUE_STRING && type == String.class) return in.getText();
        if (handledType().isArray()) return readArray(in, context);
        if (token == null || !token.isScalarValue()) return super.deserialize(in, context);
        if (token == JsonToken.VALUE_NUMBER_INT) {
            // The first Go client stored nanoseconds.
            if (type == Duration.class && !writesNumbers()) return Duration.ofNanos(in.getLongValue());
            // Some versions of Jackson truncate an AtomicLong to 32 bits.
            if (type == AtomicLong.class) return new AtomicLong(in.getLongValue());
        }
        Object value = token == JsonToken.VALUE_STRING ? readDate(in, context) : null;
        if (value != null) return value;
        value = super.deserialize(in, context);
        checkNumber(in, context);
        if (!fits(in, value)) noteConversion(in, context);
        if (kind != Kind.NUMBER) return value;
        if (value instanceof Integer small) return small.longValue();
        return value instanceof Float small ? (Object) small.doubleValue() : value;
    }

    private Object readArray(JsonParser in, DeserializationContext context) throws IOException {
        if (!in.isExpectedStartArrayToken()) {
            var token = in.currentToken();
            if (type == Byte.class ? Kind.TEXT.has(token) : token.isScalarValue() && !kind.has(token)) {
                noteConversion(in, context);
            }
            return super.deserialize(in, context);
        }
        return super.deserialize(new JsonParserDelegate(in) {
            @Override
            public JsonToken nextToken() throws IOException {
                var token = in.nextToken();
                if (token.isScalarValue() && token != JsonToken.VALUE_NULL) {
                    checkNumber(in, context);
                    if (!kind.has(token)) noteConversion(in, context);
                }
                return token;
            }
        }, context);
    }

    /** Reads a date as {@link Forms} writes it, whatever pattern its field has. Null for anything else. */
    private Object readDate(JsonParser in, DeserializationContext context) throws IOException {
        boolean isLegacyDate = Date.class.isAssignableFrom(type);
        if (!isLegacyDate && !format.hasPattern() || !ReadState.isDate(in, context)) return null;
        var date = OffsetDateTime.parse(in.getText());
        long millis = date.toInstant().toEpochMilli();
        if (type == Instant.class) return date.toInstant();
        if (type == OffsetDateTime.class) return date;
        if (type == ZonedDateTime.class) return date.toZonedDateTime();
        if (type == Date.class) return new Date(millis);
        if (!isLegacyDate) return null;
        if (type == Timestamp.class) return Timestamp.from(date.toInstant());
        return type == Time.class ? new Time(millis) : new java.sql.Date(millis);
    }

    private boolean writesNumbers() {
        if (format.getShape().isNumeric() || hasOwnWriter) return true;
        var mapper = settings.mapper;
        if (type != Duration.class) return mapper.isEnabled(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS);
        return format.hasPattern() || mapper.valueToTree(Duration.ZERO).isNumber();
    }

    /** Refuses the numbers that Jackson would change. It refuses those beyond a short or an int itself. */
    private void checkNumber(JsonParser in, DeserializationContext context) throws IOException {
        boolean fits = true;
        if (in.hasToken(JsonToken.VALUE_NUMBER_INT) && (kind == Kind.REAL || type == Byte.class)) {
            long whole = in.getLongValue();
            double near = type == Byte.class ? (byte) whole
                : type == Float.class ? (float) whole : (double) whole;
            fits = near < 0x1p63 && (long) near == whole;
        } else if (in.hasToken(JsonToken.VALUE_NUMBER_FLOAT) && type == Float.class) {
            double real = in.getDoubleValue();
            fits = Float.isFinite((float) real) == Double.isFinite(real)
                && ((float) real == 0) == (real == 0);
        }
        if (!fits) {
            context.reportInputMismatch(this, "%s does not fit a %s. Read it as a wider type",
                in.getText(), type.getSimpleName());
        }
    }

    private boolean fits(JsonParser in, Object value) throws IOException {
        var token = in.currentToken();
        boolean isText = token == JsonToken.VALUE_STRING;
        if (type.isEnum()) {
            if (value == null) return !isText || !in.getText().isBlank(); // Unknown constants are allowed.
            int ordinal = ((Enum<?>) value).ordinal();
            return isText ? !isNumber(in.getText()) : !token.isNumeric() || in.getLongValue() != ordinal;
        }
        if (value == null) return token == JsonToken.VALUE_NULL;
        if (isText && value instanceof BigInteger big) return big.bitLength() >= Long.SIZE;
        if (kind == Kind.TEXT && logicalType() == LogicalType.DateTime) {
            if (isText && format.hasPattern()) return true;
            if (isText) return !isNumber(in.getText()) && !(type == LocalDate.class && hasTime(in.getText()));
            return token.isNumeric() && writesNumbers();
        }
        return kind.has(token);
    }

    private static boolean hasTime(String text) { return text.indexOf('T') >= 0; }

    private static boolean isNumber(String text) {
        return !text.isEmpty() && text.charAt(0) <= '9' && NUMBER.matcher(text).matches();
    }

    /** Leaves the token to {@link ReadState}, unless the program has asked for this conversion. */
    private void noteConversion(JsonParser in, DeserializationContext context) throws IOException {
        var from = switch (in.currentToken()) {
            case VALUE_STRING ->
                in.getText().isBlank() ? CoercionInputShape.EmptyString : CoercionInputShape.String;
            case VALUE_NUMBER_INT -> CoercionInputShape.Integer;
            case VALUE_NUMBER_FLOAT -> CoercionInputShape.Float;
            case VALUE_EMBEDDED_OBJECT -> CoercionInputShape.Binary;
            default -> CoercionInputShape.Boolean;
        };
        boolean isWanted = switch (from) {
            case String -> kind != Kind.TEXT && format.getShape() == JsonFormat.Shape.STRING;
            case EmptyString -> context.isEnabled(DeserializationFeature.ACCEPT_EMPTY_STRING_AS_NULL_OBJECT);
            default -> false;
        };
        if (!isWanted && !settings.namesCoercion(handledType(), logicalType(), from)) {
            ReadState.noteConversion(in, context, handledType());
        }
    }
}
