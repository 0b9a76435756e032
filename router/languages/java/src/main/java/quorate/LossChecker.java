package quorate;

import static quorate.Shapes.ANY;
import static quorate.Shapes.fields;
import static quorate.Shapes.hasEquals;
import static quorate.Shapes.isJdkType;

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
final class LossChecker {
    private static final int LEVELS_COMPARED = 4;
    private final ObjectMapper mapper;
    private final Shapes shapes;
    private final Set<Enum<?>> checkedConstants = ConcurrentHashMap.newKeySet();

    LossChecker(ObjectMapper mapper) {
        this.mapper = mapper;
        shapes = new Shapes(mapper);
    }

    /** Throws if a part would be lost. Returns whether the value has objects with @JsonIdentityInfo. */
    boolean check(Object value, JavaType declared) throws IOException {
        checkEnum(value);
        if (isPlain(value)) return false;
        var visit = new Visit();
        visit.visitValue(value, declared);
        return visit.hasReferences;
    }

    private static boolean isPlain(Object value) {
        return value == null || value instanceof String || value instanceof Boolean || value instanceof Enum
            || value instanceof byte[] || value instanceof Number && isJdkType(value.getClass());
    }

    private final class Visit {
        private final Set<Object> seen = Collections.newSetFromMap(new IdentityHashMap<>(4));
        private final Deque<Object> ancestors = new ArrayDeque<>();
        private final Set<Field> backLinks = new HashSet<>();
        private boolean hasReferences;

        void visitValue(Object value, JavaType declared) throws IOException {
            var shape = shapes.of(value.getClass(), declared);
            checkScalar(value);
            boolean isLeaf = !shape.isBean() && !shape.isContainer() && shape.hidden().isEmpty();
            if (isLeaf || !seen.isEmpty() && seen.contains(value)) return;
            ancestors.push(value);
            // Jackson decides about cycles. Remembering only deep objects keeps the usual value fast.
            if (ancestors.size() > Values.DEPTH_MAX || shape.hasObjectId()) seen.add(value);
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
                visitPart(part, getter.type(), getter.name());
            }
            var memberType = Objects.requireNonNullElse(declared.getContentType(),
                declared.containedTypeOrUnknown(declared.containedTypeCount() - 1));
            if (shape.isContainer() && isDeclared) checkSize(value, declared);
            if (shape.isContainer()) visitMembers(value, memberType);
            ancestors.pop();
        }

        /** Whether the field leads back to an object around it, whose setter or constructor fills it in. */
        boolean isBackLink(Field field, Object content) {
            if (ancestors.stream().skip(1).noneMatch(it -> it == content)) return false;
            if (backLinks.contains(field)) return true;
            var decoded = readBack(content, mapper.constructType(content.getClass()));
            return (decoded == null || reachable(decoded, LEVELS_COMPARED)
                .anyMatch(it -> field.getDeclaringClass().isInstance(it) && get(field, it) == decoded))
                && backLinks.add(field);
        }

        private void visitMembers(Object value, JavaType type) throws IOException {
            if (value instanceof Optional<?> it && it.isPresent()) visitPart(it.get(), type, null);
            if (value instanceof AtomicReference<?> it) visitPart(it.get(), type, null);
            if (value instanceof Map.Entry<?, ?> it) {
                checkKey(it.getKey());
                visitPart(it.getValue(), type, it.getKey());
            }
            if (value instanceof Map<?, ?> map) {
                for (var entry : map.entrySet()) {
                    checkKey(entry.getKey());
                    visitPart(entry.getValue(), type, entry.getKey());
                }
            }
            var listed = value instanceof Object[] array ? Arrays.asList(array) : value;
            if (listed instanceof Collection<?> collection) {
                int index = 0;
                for (var member : collection) visitPart(member, type, index++);
            }
        }

        private void visitPart(Object part, JavaType declared, Object place) throws IOException {
            try {
                checkEnum(part);
                if (!isPlain(part)) visitValue(part, declared);
            } catch (JsonMappingException error) {
                if (place instanceof Integer index) error.prependPath(null, index);
                else if (place != null) error.prependPath(null, place.toString());
                throw error;
            }
        }
    }

    private static Stream<Object> reachable(Object from, int levels) {
        if (isPlain(from) || levels == 0) return Stream.ofNullable(from);
        Stream<?> parts = from instanceof Collection<?> collection ? collection.stream()
            : from instanceof Map<?, ?> map ? map.values().stream()
            : fields(from.getClass()).stream().map(it -> get(it, from));
        return Stream.concat(Stream.of(from), parts.flatMap(it -> reachable(it, levels - 1)));
    }

    private void checkScalar(Object value) throws IOException {
        if (value instanceof Number && value.toString().startsWith(value.getClass().getName() + "@")
            && Arrays.equals(encode(value), encode(value.toString()))) {
            throw lossError(null,
                "a Number of the program's own is stored as its toString. Give it that method");
        }
        if (value instanceof Properties it && !it.keySet().containsAll(it.stringPropertyNames())) {
            throw lossError(null, "the defaults of Properties would be lost. Copy them into it");
        }
        if (value instanceof File || value instanceof Path) {
            var type = mapper.constructType(value instanceof File ? File.class : Path.class);
            if (value.equals(readBack(value, type))) return;
            throw lossError(null,
                "a path would come back changed, as relative ones do. Store it as a String");
        }
        if (value instanceof TimeZone it && !it.hasSameRules(TimeZone.getTimeZone(it.getID()))) {
            throw lossError(null, "only the id of a TimeZone is stored, without its own rules. Use a ZoneId");
        }
        if (value instanceof Pattern it && it.flags() != Pattern.compile(it.pattern()).flags()) {
            throw lossError(null,
                "the flags of a Pattern would be lost. Write them into its text, as in (?i)");
        }
    }

    /**
     * Throws if a collection would come back with other members. It comes back without its comparator or
     * capacity, and may then keep fewer members.
     */
    private void checkSize(Object value, JavaType type) throws IOException {
        boolean isSorted = value instanceof SortedSet || value instanceof SortedMap;
        var decoded = isSorted || !isJdkType(value.getClass()) ? readBack(value, type) : null;
        if (decoded == null || isAlike(value, decoded)) return;
        throw lossError(null, "this " + value.getClass().getName() + " would come back with other members. "
            + "Declare it as a List or a LinkedHashMap");
    }

    private void checkEnum(Object value) throws IOException {
        if (!(value instanceof Enum<?> constant) || checkedConstants.contains(constant)) return;
        var decoded = readBack(constant, mapper.constructType(constant.getDeclaringClass()));
        if (decoded != null && decoded != constant) {
            throw lossError(null, "the constant " + constant.name() + " would come back as "
                + ((Enum<?>) decoded).name() + ". Give each its own @JsonValue");
        }
        checkedConstants.add(constant);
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
        if (!Arrays.equals(encode(map), encode(Map.of(text, 0)))) return;
        var type = mapper.getTypeFactory().constructMapType(Map.class, key.getClass(), Integer.class);
        boolean isKept = readBack(map, type) instanceof Map<?, ?> decoded
            ? isSame(key, decoded.keySet().iterator().next(), LEVELS_COMPARED)
            : !text.startsWith(name + "[") && !text.startsWith(key.getClass().getName() + "@");
        if (isKept) return;
        throw lossError(null, "a key of the class " + name + " has no form as a text. Give the class "
            + "@JsonValue and @JsonCreator, or store a list of records");
    }

    private void checkClass(Object value, Shape shape, JavaType declared) throws IOException {
        if (declared.hasRawClass(value.getClass()) || declared.isJavaLangObject()) return;
        var added = Stream.concat(shape.shown().stream(), shape.hidden().stream())
            .filter(it -> !it.getDeclaringClass().isAssignableFrom(declared.getRawClass())).findFirst();
        var decoded = added.isEmpty() ? null : readBack(value, declared);
        if (decoded == null || added.get().getDeclaringClass().isInstance(decoded)) return;
        if (shape.hidden().isEmpty() && Arrays.equals(encode(value), encode(decoded))) return;
        throw lossError(added.get(), "this field would be lost, since a " + value.getClass().getName()
            + " comes back as a " + decoded.getClass().getName()
            + ". Declare the subclass, or use @JsonTypeInfo and list it in @JsonSubTypes");
    }

    private void checkFields(Object value, Shape shape, Visit visit) throws IOException {
        var type = value.getClass();
        if (shape.isBean() && (isJdkType(type) || type.isSynthetic())) {
            // The fields of JDK classes are not accessible. A BitSet, for one, would be stored as {"empty":
            // false}. A StackTraceElement is not compared, since its only change is that null comes back as
            // "".
            boolean compares = hasEquals(type) && type != StackTraceElement.class;
            var decoded = compares ? readBack(value, shape.type()) : null;
            boolean isHandle = value instanceof Future || value instanceof Reference || type.isSynthetic();
            if (!isHandle && (decoded == null || decoded.equals(value))) return;
            throw lossError(null,
                "the contents of a " + type.getName() + " would be lost. Store another type, or "
                + "add a serializer with Builder.jackson");
        }
        // A wrapper like Optional may have its form only as the field of an object.
        if (shape.type().isReferenceType() || shape.hidden().isEmpty() && shape.compared().isEmpty()) return;
        var decoded = readBack(value, shape.type());
        if (type.isInstance(decoded)) checkGetters(value, decoded, shape);
        // A class with @JsonValue has chosen its own form. Check its fields only if the decoded copy differs.
        if (!shape.isBean() && !shape.isContainer() && (decoded == null || value.equals(decoded))) return;
        for (var field : shape.hidden()) {
            var content = get(field, value);
            boolean isKept = type.isInstance(decoded)
                ? isRestored(content, field, decoded) : isEmpty(content) || isShown(content, value, shape);
            if (isKept || visit.isBackLink(field, content)) continue;
            throw lossError(field, "this field of " + type.getName() + " would be lost. " + (shape.isBean()
                ? "Give it a getter and a setter, or @JsonProperty; or" : "Store it beside the value, or")
                + " mark it as transient");
        }
    }

    private void checkGetters(Object value, Object decoded, Shape shape) throws IOException {
        for (var entry : shape.compared().entrySet()) {
            var getter = entry.getValue();
            Object content = get(entry.getKey(), value), copy = get(entry.getKey(), decoded);
            if (content != null && Shapes.isShaped(getter)) continue;
            var shown = getter.getValue(value);
            boolean isMasked = (!isPlain(content) || content instanceof byte[])
                && !isSame(content, shown, LEVELS_COMPARED) && !isSame(content, copy, LEVELS_COMPARED);
            if (!isMasked && isAlike(content, copy)) continue;
            // A getter may give a default for an empty field. No caller can tell that from the field's value.
            if (isEmpty(content) && isAlike(shown, getter.getValue(decoded))) continue;
            throw lossError(entry.getKey(),
                "this field of " + value.getClass().getName() + " would come back "
                + "changed, by its getter, its setter or @JsonInclude. Let these keep it, or mark it with "
                + "@JsonProperty(access = READ_ONLY)");
        }
    }

    /**
     * Compares a value loosely with its decoded copy: only what must certainly be preserved. Objects in a
     * field are checked separately. An empty part and null are alike, since {@code @JsonInclude} asks for
     * that, and Jackson reads null as an empty node.
     */
    private boolean isAlike(Object original, Object copy) {
        if (copy == null) return isEmpty(original) || isSame(original, Optional.empty(), 0);
        if (original == null || isEmptyContainer(original)) {
            return isEmptyContainer(copy) || isSame(copy, Optional.empty(), 0);
        }
        if (original instanceof BigDecimal ours && copy instanceof BigDecimal it) {
            return ours.compareTo(it) == 0;
        }
        if (original instanceof List<?> ours && copy instanceof List<?> theirs
            && ours.size() == theirs.size()) {
            var iterator = theirs.iterator();
            return ours.stream().allMatch(it -> isAlike(it, iterator.next()));
        }
        if (original instanceof Collection<?> ours && copy instanceof Collection<?> theirs) {
            return ours.size() == theirs.size();
        }
        if (original instanceof Map<?, ?> ours && copy instanceof Map<?, ?> theirs) {
            var copies = new HashMap<Object, Object>(theirs); // A sorted map refuses keys of other types.
            return theirs.size() <= ours.size() && ours.entrySet().stream().allMatch(
                    it -> !copies.containsKey(it.getKey()) || isAlike(it.getValue(), copies.get(it.getKey())))
                && theirs.size() >= ours.values().stream().filter(it -> !isEmpty(it)).count();
        }
        boolean isScalar =
            original instanceof Comparable && (isJdkType(original.getClass()) || original instanceof Enum);
        return !isScalar || original instanceof Calendar || original.getClass() != copy.getClass()
            || isSame(original, copy, 0);
    }

    /**
     * Whether a getter with another name writes the field's content. It replaces the round trip for a class
     * that Jackson cannot construct.
     */
    private boolean isShown(Object content, Object value, Shape shape) {
        byte[] form = encode(content);
        return shape.isContainer() || form != null && shape.others().stream().map(it -> it.getValue(value))
            .anyMatch(shown -> Arrays.equals(form, encode(shown))
                || isPlain(content) && shown instanceof String text && text.contains(content.toString()));
    }

    private boolean isRestored(Object content, Field field, Object decoded) {
        if (isSame(content, get(field, decoded), LEVELS_COMPARED)) return true;
        // A set in an Object comes back as a list, which is not sorted again.
        if (content instanceof Map && isSame(readBack(content, ANY), get(field, decoded), 0)) return true;
        // The field may be a cache, which these calls fill.
        decoded.hashCode();
        decoded.toString();
        encode(decoded);
        for (var method : field.getDeclaringClass().getDeclaredMethods()) {
            boolean isAccessor = method.getName().equals(field.getName()) && method.getParameterCount() == 0;
            if (!isAccessor || !isPlain(content) || !method.trySetAccessible()) continue;
            try {
                method.invoke(decoded);
            } catch (ReflectiveOperationException noCache) {
                return false;
            }
        }
        return isSame(content, get(field, decoded), LEVELS_COMPARED);
    }

    private boolean isSame(Object a, Object b, int levels) {
        if (Objects.deepEquals(a, b)) return true;
        if (a == null || b == null) return false;
        if (a instanceof Set && b instanceof Collection<?> collection
            && a.equals(new HashSet<>(collection))) {
            return true;
        }
        byte[] ours = encode(a);
        if (!Arrays.equals(ours, encode(b))) return false;
        if (ours != null || levels == 0 || a.getClass() != b.getClass()) return true;
        return fields(a.getClass()).stream()
            .allMatch(it -> isSame(get(it, a), get(it, b), levels - 1));
    }

    private static boolean isEmpty(Object content) {
        return content == null || content.getClass() == Object.class || content.equals(false)
            || content.equals('\0') || content instanceof Number number && number.doubleValue() == 0
            || isEmptyContainer(content);
    }

    private static boolean isEmptyContainer(Object content) {
        return content.equals("") || content instanceof Optional<?> it && it.isEmpty()
            || content.getClass().isArray() && Array.getLength(content) == 0
            || content instanceof Collection<?> collection && collection.isEmpty()
            || content instanceof Map<?, ?> map && map.isEmpty();
    }

    /** Returns the value's canonical CBOR, or null if Jackson cannot write it, as with a lock. */
    private byte[] encode(Object value) {
        var out = new SortingSerializer.Output(ANY, false);
        try {
            mapper.writeValue(out, value);
        } catch (IOException unwritable) {
            return null;
        }
        return Cbor.normalize(out.toByteArray());
    }

    /**
     * Encodes the value and decodes it again. Returns null if Jackson cannot construct the type. That is
     * allowed, since other languages may read it.
     */
    private Object readBack(Object value, JavaType type) {
        var writer = type.hasRawClass(value.getClass()) ? mapper.writer().forType(type) : mapper.writer();
        try {
            byte[] data = writer.writeValueAsBytes(value);
            return mapper.readerFor(type).withAttribute(ReadState.class, new ReadState(data)).readValue(data);
        } catch (IOException | RuntimeException unreadable) {
            return null;
        }
    }

    private static JsonMappingException lossError(Field field, String why) {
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
