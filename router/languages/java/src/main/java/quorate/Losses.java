package quorate;

import static quorate.Shapes.ANY;
import static quorate.Shapes.fields;
import static quorate.Shapes.hasEquals;
import static quorate.Shapes.isOfJava;

import com.fasterxml.jackson.annotation.JsonIdentityInfo;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.io.IOException;
import java.lang.ref.Reference;
import java.lang.reflect.Array;
import java.lang.reflect.Field;
import java.math.BigDecimal;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Calendar;
import java.util.Collection;
import java.util.Collections;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TimeZone;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import quorate.Shapes.Shape;

/**
 * Refuses a value that would silently lose contents. It visits what Jackson writes, reads each object back,
 * and compares its fields.
 */
final class Losses {
    private static final int LEVELS_COMPARED = 4;
    private final ObjectMapper mapper;
    private final Shapes shapes;
    private final Set<Enum<?>> soundConstants = ConcurrentHashMap.newKeySet();

    Losses(ObjectMapper mapper) {
        this.mapper = mapper;
        shapes = new Shapes(mapper);
    }

    /** Throws if a part would be lost. Returns whether the value has objects with @JsonIdentityInfo. */
    boolean check(Object value, JavaType declared) throws IOException {
        checkEnum(value);
        if (isPlain(value)) return false;
        var visit = new Visit();
        visit.value(value, declared);
        return visit.hasReferences;
    }

    private static boolean isPlain(Object value) {
        return value == null || value instanceof String || value instanceof Boolean || value instanceof Enum
            || value instanceof byte[] || value instanceof Number && isOfJava(value.getClass());
    }

    private final class Visit {
        private final Set<Object> seen = Collections.newSetFromMap(new IdentityHashMap<>(4));
        private final Deque<Object> above = new ArrayDeque<>();
        private final Set<Field> backLinks = new HashSet<>();
        private boolean hasReferences;

        void value(Object value, JavaType declared) throws IOException {
            var shape = shapes.of(value.getClass(), declared);
            checkScalar(value);
            boolean isLeaf = !shape.isBean() && !shape.isContainer() && shape.hidden().isEmpty();
            if (isLeaf || !seen.isEmpty() && seen.contains(value)) return;
            above.push(value);
            // Jackson decides about cycles. Remembering only deep objects keeps the usual value fast.
            if (above.size() > Values.DEPTH_MAX || shape.hasObjectId()) seen.add(value);
            hasReferences |= shape.hasObjectId();
            if (shape.isBean()) checkClass(value, shape, declared);
            boolean isDeclared = declared.hasRawClass(value.getClass());
            if (!shape.isContainer() || isDeclared) checkFields(value, shape, this);
            for (var getter : shape.getters()) {
                Object part;
                try {
                    part = getter.member().getValue(value);
                } catch (IllegalArgumentException error) {
                    throw JsonMappingException.wrapWithPath(error, value, getter.name());
                }
                part(part, getter.type(), getter.name());
            }
            var memberType = Objects.requireNonNullElse(declared.getContentType(),
                declared.containedTypeOrUnknown(declared.containedTypeCount() - 1));
            if (shape.isContainer() && isDeclared) checkSize(value, declared);
            if (shape.isContainer()) members(value, memberType);
            above.pop();
        }

        /** Whether the field leads back to an object around it, whose setter or constructor fills it in. */
        boolean isBackLink(Field field, Object content) {
            if (above.stream().skip(1).noneMatch(it -> it == content)) return false;
            if (backLinks.contains(field)) return true;
            var back = readBack(content, mapper.constructType(content.getClass()));
            return (back == null || reached(back, LEVELS_COMPARED)
                .anyMatch(it -> field.getDeclaringClass().isInstance(it) && get(field, it) == back))
                && backLinks.add(field);
        }

        private void members(Object value, JavaType type) throws IOException {
            if (value instanceof Optional<?> it && it.isPresent()) part(it.get(), type, null);
            if (value instanceof AtomicReference<?> it) part(it.get(), type, null);
            if (value instanceof Map.Entry<?, ?> it) {
                checkKey(it.getKey());
                part(it.getValue(), type, it.getKey());
            }
            if (value instanceof Map<?, ?> map) {
                for (var entry : map.entrySet()) {
                    checkKey(entry.getKey());
                    part(entry.getValue(), type, entry.getKey());
                }
            }
            var listed = value instanceof Object[] array ? Arrays.asList(array) : value;
            if (listed instanceof Collection<?> all) {
                int at = 0;
                for (var member : all) part(member, type, at++);
            }
        }

        private void part(Object part, JavaType declared, Object place) throws IOException {
            try {
                checkEnum(part);
                if (!isPlain(part)) value(part, declared);
            } catch (JsonMappingException error) {
                if (place instanceof Integer at) error.prependPath(null, at);
                else if (place != null) error.prependPath(null, place.toString());
                throw error;
            }
        }
    }

    private static Stream<Object> reached(Object from, int levels) {
        if (isPlain(from) || levels == 0) return Stream.ofNullable(from);
        Stream<?> parts = from instanceof Collection<?> all ? all.stream()
            : from instanceof Map<?, ?> map ? map.values().stream()
            : fields(from.getClass()).stream().map(it -> get(it, from));
        return Stream.concat(Stream.of(from), parts.flatMap(it -> reached(it, levels - 1)));
    }

    private void checkScalar(Object value) throws IOException {
        if (value instanceof Number && value.toString().startsWith(value.getClass().getName() + "@")
            && Arrays.equals(bytes(value), bytes(value.toString()))) {
            throw lost(null, "a Number of the program's own is stored as its toString. Give it that method");
        }
        if (value instanceof Properties it && !it.keySet().containsAll(it.stringPropertyNames())) {
            throw lost(null, "the defaults of Properties would be lost. Copy them into it");
        }
        if (value instanceof File || value instanceof Path) {
            var type = mapper.constructType(value instanceof File ? File.class : Path.class);
            if (value.equals(readBack(value, type))) return;
            throw lost(null, "a path would come back changed, as relative ones do. Store it as a String");
        }
        if (value instanceof TimeZone it && !it.hasSameRules(TimeZone.getTimeZone(it.getID()))) {
            throw lost(null, "only the id of a TimeZone is stored, without its own rules. Use a ZoneId");
        }
        if (value instanceof Pattern it && it.flags() != Pattern.compile(it.pattern()).flags()) {
            throw lost(null, "the flags of a Pattern would be lost. Write them into its text, as in (?i)");
        }
    }

    /**
     * Throws if a collection would come back with other members. It comes back without its comparator or
     * capacity, and may then keep fewer members.
     */
    private void checkSize(Object value, JavaType type) throws IOException {
        boolean isSorted = value instanceof SortedSet || value instanceof SortedMap;
        var back = isSorted || !isOfJava(value.getClass()) ? readBack(value, type) : null;
        if (back == null || isAlike(value, back)) return;
        throw lost(null, "this " + value.getClass().getName() + " would come back with other members. "
            + "Declare it as a List or a LinkedHashMap");
    }

    private void checkEnum(Object value) throws IOException {
        if (!(value instanceof Enum<?> constant) || soundConstants.contains(constant)) return;
        var back = readBack(constant, mapper.constructType(constant.getDeclaringClass()));
        if (back != null && back != constant) {
            throw lost(null, "the constant " + constant.name() + " would come back as "
                + ((Enum<?>) back).name() + ". Give each its own @JsonValue");
        }
        soundConstants.add(constant);
    }

    /**
     * Throws if a map key would not come back. Jackson uses {@code toString} for a key of a class that it
     * does not know.
     */
    private void checkKey(Object key) throws IOException {
        checkEnum(key);
        if (isPlain(key) || !key.getClass().isArray() && !shapes.of(key.getClass(), ANY).isBean()) return;
        String text = key.toString(), name = key.getClass().getSimpleName();
        var map = Map.of(key, 0);
        if (!Arrays.equals(bytes(map), bytes(Map.of(text, 0)))) return;
        var type = mapper.getTypeFactory().constructMapType(Map.class, key.getClass(), Integer.class);
        boolean isKept = readBack(map, type) instanceof Map<?, ?> back
            ? isSame(key, back.keySet().iterator().next(), LEVELS_COMPARED)
            : !text.startsWith(name + "[") && !text.startsWith(key.getClass().getName() + "@");
        if (isKept) return;
        throw lost(null, "a key of the class " + name + " has no form as a text. Give the class "
            + "@JsonValue and @JsonCreator, or store a list of records");
    }

    private void checkClass(Object value, Shape shape, JavaType declared) throws IOException {
        if (declared.hasRawClass(value.getClass()) || declared.isJavaLangObject()) return;
        var added = Stream.concat(shape.shown().stream(), shape.hidden().stream())
            .filter(it -> !it.getDeclaringClass().isAssignableFrom(declared.getRawClass())).findFirst();
        var back = added.isEmpty() ? null : readBack(value, declared);
        if (back == null || added.get().getDeclaringClass().isInstance(back)) return;
        if (shape.hidden().isEmpty() && Arrays.equals(bytes(value), bytes(back))) return;
        throw lost(added.get(), "this field would be lost, since a " + value.getClass().getName()
            + " comes back as a " + back.getClass().getName()
            + ". Declare the subclass, or use @JsonTypeInfo and list it in @JsonSubTypes");
    }

    private void checkFields(Object value, Shape shape, Visit visit) throws IOException {
        var type = value.getClass();
        if (shape.isBean() && (isOfJava(type) || type.isSynthetic())) {
            // The fields of JDK classes are not accessible. A BitSet, for one, would be stored as {"empty":
            // false}. A StackTraceElement is not compared, since its only change is that null comes back as
            // "".
            boolean compares = hasEquals(type) && type != StackTraceElement.class;
            var back = compares ? readBack(value, shape.type()) : null;
            boolean isHandle = value instanceof Future || value instanceof Reference || type.isSynthetic();
            if (!isHandle && (back == null || back.equals(value))) return;
            throw lost(null, "the contents of a " + type.getName() + " would be lost. Store another type, or "
                + "add a serializer with Builder.jackson");
        }
        // A wrapper like Optional may have its form only as the field of an object.
        if (shape.type().isReferenceType() || shape.hidden().isEmpty() && shape.compared().isEmpty()) return;
        var back = readBack(value, shape.type());
        if (type.isInstance(back)) checkGetters(value, back, shape);
        // A class with @JsonValue has chosen its own form. Check its fields only if the decoded copy differs.
        if (!shape.isBean() && !shape.isContainer() && (back == null || value.equals(back))) return;
        for (var field : shape.hidden()) {
            var content = get(field, value);
            boolean isKept = type.isInstance(back)
                ? comesBack(content, field, back) : isEmpty(content) || isShown(content, value, shape);
            if (isKept || visit.isBackLink(field, content)) continue;
            throw lost(field, "this field of " + type.getName() + " would be lost. " + (shape.isBean()
                ? "Give it a getter and a setter, or @JsonProperty; or" : "Store it beside the value, or")
                + " mark it as transient");
        }
    }

    private void checkGetters(Object value, Object back, Shape shape) throws IOException {
        for (var each : shape.compared().entrySet()) {
            var getter = each.getValue();
            Object content = get(each.getKey(), value), copy = get(each.getKey(), back);
            if (content != null && Shapes.isShaped(getter)) continue;
            var shown = getter.getValue(value);
            boolean isMasked = (!isPlain(content) || content instanceof byte[])
                && !isSame(content, shown, LEVELS_COMPARED) && !isSame(content, copy, LEVELS_COMPARED);
            if (!isMasked && isAlike(content, copy)) continue;
            // A getter may give a default for an empty field. No caller can tell that from the field's value.
            if (isEmpty(content) && isAlike(shown, getter.getValue(back))) continue;
            throw lost(each.getKey(), "this field of " + value.getClass().getName() + " would come back "
                + "changed, by its getter, its setter or @JsonInclude. Let these keep it, or mark it with "
                + "@JsonProperty(access = READ_ONLY)");
        }
    }

    /**
     * Compares a value loosely with its decoded copy: only what must certainly be preserved. Objects in a
     * field are checked separately. An empty part and null are alike, since {@code @JsonInclude} asks for
     * that, and Jackson reads null as an empty node.
     */
    private boolean isAlike(Object one, Object other) {
        if (other == null) return isEmpty(one) || isSame(one, Optional.empty(), 0);
        if (one == null || isHollow(one)) return isHollow(other) || isSame(other, Optional.empty(), 0);
        if (one instanceof BigDecimal ours && other instanceof BigDecimal it) return ours.compareTo(it) == 0;
        if (one instanceof List<?> ours && other instanceof List<?> theirs && ours.size() == theirs.size()) {
            var each = theirs.iterator();
            return ours.stream().allMatch(it -> isAlike(it, each.next()));
        }
        if (one instanceof Collection<?> ours && other instanceof Collection<?> theirs) {
            return ours.size() == theirs.size();
        }
        if (one instanceof Map<?, ?> ours && other instanceof Map<?, ?> theirs) {
            var copies = new HashMap<Object, Object>(theirs); // A sorted map refuses keys of other types.
            return theirs.size() <= ours.size() && ours.entrySet().stream().allMatch(
                    it -> !copies.containsKey(it.getKey()) || isAlike(it.getValue(), copies.get(it.getKey())))
                && theirs.size() >= ours.values().stream().filter(it -> !isEmpty(it)).count();
        }
        boolean isScalar = one instanceof Comparable && (isOfJava(one.getClass()) || one instanceof Enum);
        return !isScalar || one instanceof Calendar || one.getClass() != other.getClass()
            || isSame(one, other, 0);
    }

    /**
     * Whether a getter with another name writes the field's content. It replaces the round trip for a class
     * that Jackson cannot construct.
     */
    private boolean isShown(Object content, Object value, Shape shape) {
        byte[] form = bytes(content);
        return shape.isContainer() || form != null && shape.others().stream().map(it -> it.getValue(value))
            .anyMatch(shown -> Arrays.equals(form, bytes(shown))
                || isPlain(content) && shown instanceof String text && text.contains(content.toString()));
    }

    private boolean comesBack(Object content, Field field, Object back) {
        if (isSame(content, get(field, back), LEVELS_COMPARED)) return true;
        // A set in an Object comes back as a list, which is not sorted again.
        if (content instanceof Map && isSame(readBack(content, ANY), get(field, back), 0)) return true;
        // The field may be a cache, which these calls fill.
        back.hashCode();
        back.toString();
        bytes(back);
        for (var method : field.getDeclaringClass().getDeclaredMethods()) {
            boolean isAccessor = method.getName().equals(field.getName()) && method.getParameterCount() == 0;
            if (!isAccessor || !isPlain(content) || !method.trySetAccessible()) continue;
            try {
                method.invoke(back);
            } catch (ReflectiveOperationException noCache) {
                return false;
            }
        }
        return isSame(content, get(field, back), LEVELS_COMPARED);
    }

    private boolean isSame(Object one, Object other, int levels) {
        if (Objects.deepEquals(one, other)) return true;
        if (one == null || other == null) return false;
        if (one instanceof Set && other instanceof Collection<?> all && one.equals(new HashSet<>(all))) {
            return true;
        }
        byte[] ours = bytes(one);
        if (!Arrays.equals(ours, bytes(other))) return false;
        if (ours != null || levels == 0 || one.getClass() != other.getClass()) return true;
        return fields(one.getClass()).stream()
            .allMatch(it -> isSame(get(it, one), get(it, other), levels - 1));
    }

    private static boolean isEmpty(Object content) {
        return content == null || content.getClass() == Object.class || content.equals(false)
            || content.equals('\0') || content instanceof Number number && number.doubleValue() == 0
            || isHollow(content);
    }

    private static boolean isHollow(Object content) {
        return content.equals("") || content instanceof Optional<?> it && it.isEmpty()
            || content.getClass().isArray() && Array.getLength(content) == 0
            || content instanceof Collection<?> all && all.isEmpty()
            || content instanceof Map<?, ?> map && map.isEmpty();
    }

    /** Returns the value's canonical CBOR, or null if Jackson cannot write it, as with a lock. */
    private byte[] bytes(Object value) {
        var out = new Sorting.Output(ANY, false);
        try {
            mapper.writeValue(out, value);
        } catch (IOException unwritable) {
            return null;
        }
        return Cbor.normal(out.toByteArray());
    }

    /**
     * Encodes the value and decodes it again. Returns null if Jackson cannot construct the type. That is
     * allowed, since other languages may read it.
     */
    private Object readBack(Object value, JavaType type) {
        var writer = type.hasRawClass(value.getClass()) ? mapper.writer().forType(type) : mapper.writer();
        try {
            byte[] data = writer.writeValueAsBytes(value);
            return mapper.readerFor(type).withAttribute(Reading.class, new Reading(data)).readValue(data);
        } catch (IOException | RuntimeException unreadable) {
            return null;
        }
    }

    private static JsonMappingException lost(Field field, String why) {
        var error = new JsonMappingException(null, why);
        if (field != null) error.prependPath(null, field.getName());
        return error;
    }

    private static Object get(Field field, Object owner) {
        try {
            return field.get(owner);
        } catch (IllegalAccessException error) {
            throw new IllegalStateException(error);
        }
    }
}
