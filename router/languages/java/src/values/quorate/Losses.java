package quorate;

import com.fasterxml.jackson.annotation.JacksonInject;
import com.fasterxml.jackson.annotation.JsonAnyGetter;
import com.fasterxml.jackson.annotation.JsonBackReference;
import com.fasterxml.jackson.annotation.JsonFilter;
import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.annotation.JsonIdentityInfo;
import com.fasterxml.jackson.annotation.JsonIdentityReference;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonIgnoreType;
import com.fasterxml.jackson.annotation.JsonIncludeProperties;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.annotation.JsonDeserialize;
import com.fasterxml.jackson.databind.annotation.JsonSerialize;
import com.fasterxml.jackson.databind.deser.BeanDeserializerBuilder;
import com.fasterxml.jackson.databind.deser.impl.SetterlessProperty;
import com.fasterxml.jackson.databind.introspect.AnnotatedMember;
import com.fasterxml.jackson.databind.ser.impl.UnknownSerializer;
import com.fasterxml.jackson.databind.ser.std.BeanSerializerBase;
import com.fasterxml.jackson.databind.ser.std.ReferenceTypeSerializer;
import com.fasterxml.jackson.databind.type.TypeFactory;
import java.io.File;
import java.io.IOException;
import java.lang.annotation.Annotation;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Refuses a value that would lose contents in silence. It visits what Jackson writes, reads each object
 * back, and compares its fields.
 */
final class Losses {
    private static final JavaType ANY = TypeFactory.unknownType();
    private static final int LEVELS_COMPARED = 4;
    /** With one of these, the program has decided whether a field is stored. */
    private static final List<Class<? extends Annotation>> DECIDED = List.of(JsonIgnore.class,
        JsonProperty.class, JsonBackReference.class, JacksonInject.class, JsonAnyGetter.class);
    /** With one of these, it has decided what is stored of the field's value. */
    private static final List<Class<? extends Annotation>> SHAPED = List.of(JsonSerialize.class,
        JsonIgnoreProperties.class, JsonIncludeProperties.class, JsonIdentityReference.class,
        JsonFilter.class);
    private final ObjectMapper mapper;
    private final Map<JavaType, Shape> shapes = new ConcurrentHashMap<>();
    private final Map<Class<?>, Shape> plainShapes = new ConcurrentHashMap<>();

    private record Getter(String name, AnnotatedMember member, JavaType type) {}

    /**
     * How Jackson writes a class.
     *
     * @param hidden the fields that no getter of the same name shows
     * @param others the getters that may show them under another name
     * @param compared the other fields with their getters, unless an annotation says how to store them
     */
    private record Shape(JavaType type, boolean isBean, boolean isContainer, boolean hasTypeId,
        boolean hasObjectId, List<Getter> getters, List<Field> shown, List<Field> hidden,
        List<AnnotatedMember> others, Map<Field, AnnotatedMember> compared) {}

    Losses(ObjectMapper mapper) { this.mapper = mapper; }

    static boolean isOfJava(Class<?> type) {
        return type.isPrimitive() || type.getName().startsWith("java.");
    }

    /** Throws if a part would be lost. Returns whether the value has objects with @JsonIdentityInfo. */
    boolean check(Object value, JavaType declared) throws IOException {
        if (isPlain(value)) return false;
        var visit = new Visit();
        visit.value(value, declared);
        return visit.hasReferences;
    }

    private static boolean isPlain(Object value) {
        return value == null || value instanceof String || value instanceof Number || value instanceof Boolean
            || value instanceof Enum || value instanceof byte[];
    }

    private final class Visit {
        private final Set<Object> seen = Collections.newSetFromMap(new IdentityHashMap<>(4));
        private boolean hasReferences;
        private int depth;

        void value(Object value, JavaType declared) throws IOException {
            var shape = shape(value.getClass(), declared);
            checkScalar(value);
            if (!shape.isBean && !shape.isContainer || !seen.isEmpty() && seen.contains(value)) return;
            // Jackson decides about cycles. Remembering only deep objects keeps the usual value fast.
            if (++depth > Values.DEPTH_MAX || shape.hasObjectId) seen.add(value);
            hasReferences |= shape.hasObjectId;
            if (shape.isBean) checkClass(value, shape, declared);
            if (shape.isBean || declared.hasRawClass(value.getClass())) checkFields(value, shape);
            for (var getter : shape.getters) {
                Object part;
                try {
                    part = getter.member.getValue(value);
                } catch (IllegalArgumentException error) {
                    throw JsonMappingException.wrapWithPath(error, value, getter.name);
                }
                part(part, getter.type, getter.name);
            }
            if (shape.isContainer) members(value, Objects.requireNonNullElse(declared.getContentType(), ANY));
            depth--;
        }

        private void members(Object value, JavaType type) throws IOException {
            if (value instanceof Optional<?> it && it.isPresent()) part(it.get(), type, null);
            if (value instanceof AtomicReference<?> it) part(it.get(), type, null);
            if (value instanceof Map.Entry<?, ?> it) part(it.getValue(), ANY, it.getKey());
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
            if (isPlain(part)) return;
            try {
                value(part, declared);
            } catch (JsonMappingException error) {
                if (place instanceof Integer at) error.prependPath(null, at);
                else if (place != null) error.prependPath(null, place.toString());
                throw error;
            }
        }
    }

    private static void checkScalar(Object value) throws IOException {
        if (value instanceof File it && !it.isAbsolute() || value instanceof Path at && !at.isAbsolute()) {
            throw lost(null, "a relative path would come back as an absolute one. Store it as a String");
        }
        if (value instanceof Pattern it && it.flags() != Pattern.compile(it.pattern()).flags()) {
            throw lost(null, "the flags of a Pattern would be lost. Write them into its text, as in (?i)");
        }
    }

    /** Jackson takes {@code toString} for a key of a class that it does not know. */
    private void checkKey(Object key) throws IOException {
        if (isPlain(key) || !shape(key.getClass(), ANY).isBean) return;
        String text = key.toString(), name = key.getClass().getSimpleName();
        if (!text.startsWith(name + "[") && !text.startsWith(key.getClass().getName() + "@")) return;
        var map = Map.of(key, 0);
        var type = mapper.getTypeFactory().constructMapType(Map.class, key.getClass(), Integer.class);
        if (!Arrays.equals(bytes(map), bytes(Map.of(text, 0))) || map.equals(readBack(map, type))) return;
        throw lost(null, "a key of the class " + name + " has no form as a text. Give the class "
            + "@JsonValue and @JsonCreator, or store a list of pairs");
    }

    private void checkClass(Object value, Shape shape, JavaType declared) throws IOException {
        if (declared.hasRawClass(value.getClass()) || declared.isJavaLangObject()) return;
        if (shape(declared.getRawClass(), declared).hasTypeId) return;
        var added = Stream.concat(shape.shown.stream(), shape.hidden.stream())
            .filter(it -> !it.getDeclaringClass().isAssignableFrom(declared.getRawClass())).findFirst();
        var back = added.isEmpty() ? null : readBack(value, declared);
        if (back == null || added.get().getDeclaringClass().isInstance(back)) return;
        if (shape.hidden.isEmpty() && Arrays.equals(bytes(value), bytes(back))) return;
        throw lost(added.get(), "this field would be lost, since a " + value.getClass().getName()
            + " comes back as a " + back.getClass().getName()
            + ". Declare the subclass, or use @JsonTypeInfo");
    }

    private void checkFields(Object value, Shape shape) throws IOException {
        var type = value.getClass();
        if (shape.isBean && isOfJava(type)) {
            // The JDK shows no fields. A BitSet, for one, would be stored as {"empty": false}.
            // A line of a stack trace only comes back with "" for null.
            boolean compares = hasEquals(type) && type != StackTraceElement.class;
            var back = compares ? readBack(value, shape.type) : null;
            if (back == null || back.equals(value)) return;
            throw lost(null, "the contents of a " + type.getName() + " would be lost. Store another type, or "
                + "add a serializer with Builder.jackson");
        }
        if (shape.hidden.isEmpty() && shape.compared.isEmpty()) return;
        var back = readBack(value, shape.type);
        if (type.isInstance(back)) checkGetters(value, back, shape);
        for (var field : shape.hidden) {
            var content = get(field, value);
            boolean isKept = type.isInstance(back)
                ? comesBack(content, field, back) : isEmpty(content) || isShown(content, value, shape);
            if (isKept) continue;
            throw lost(field, "this field of " + type.getName() + " would be lost. " + (shape.isBean
                ? "Give it a getter and a setter, or @JsonProperty; or" : "Keep it beside the collection, or")
                + " mark it as transient");
        }
    }

    private static void checkGetters(Object value, Object back, Shape shape) throws IOException {
        for (var each : shape.compared.entrySet()) {
            var content = get(each.getKey(), value);
            if (isAlike(content, get(each.getKey(), back))) continue;
            // A getter may give a default for an empty field. No caller can tell that from the field's value.
            var getter = each.getValue();
            if (isEmpty(content) && isAlike(getter.getValue(value), getter.getValue(back))) continue;
            throw lost(each.getKey(), "this field of " + value.getClass().getName() + " would come back "
                + "changed, by its getter, its setter or @JsonInclude. Let these keep it, or mark it with "
                + "@JsonProperty(access = READ_ONLY)");
        }
    }

    /** Compares only what certainly must stay. Objects in a field get a visit of their own. */
    private static boolean isAlike(Object one, Object other) {
        if (one == null || other == null) return one == other || Optional.empty().equals(other);
        if (one instanceof List<?> ours && other instanceof List<?> theirs && ours.size() == theirs.size()) {
            var each = theirs.iterator();
            return ours.stream().allMatch(it -> isAlike(it, each.next()));
        }
        if (one instanceof Collection<?> ours && other instanceof Collection<?> theirs) {
            return ours.size() == theirs.size();
        }
        if (one instanceof Map<?, ?> ours && other instanceof Map<?, ?> it) return ours.size() == it.size();
        return !(isPlain(one) && one instanceof Comparable && one.getClass() == other.getClass())
            || one.equals(other);
    }

    /** For a class that Jackson cannot construct. */
    private boolean isShown(Object content, Object value, Shape shape) {
        byte[] form = bytes(content);
        return shape.isContainer || form != null && shape.others.stream().map(it -> it.getValue(value))
            .anyMatch(shown -> Arrays.equals(form, bytes(shown))
                || isPlain(content) && shown instanceof String text && text.contains(content.toString()));
    }

    private boolean comesBack(Object content, Field field, Object back) {
        if (isSame(content, get(field, back), LEVELS_COMPARED)) return true;
        // The field may be a cache, which these calls fill.
        back.hashCode();
        back.toString();
        bytes(back);
        return isSame(content, get(field, back), LEVELS_COMPARED);
    }

    private boolean isSame(Object one, Object other, int levels) {
        if (Objects.deepEquals(one, other)) return true;
        if (one == null || other == null) return false;
        byte[] ours = bytes(one);
        if (!Arrays.equals(ours, bytes(other))) return false;
        if (ours != null || levels == 0 || one.getClass() != other.getClass()) return true;
        return fields(one.getClass()).stream()
            .allMatch(it -> isSame(get(it, one), get(it, other), levels - 1));
    }

    private static boolean isEmpty(Object content) {
        return content == null || content.getClass() == Object.class || content.equals(false)
            || content.equals('\0') || content instanceof Number number && number.doubleValue() == 0
            || content instanceof Collection<?> all && all.isEmpty()
            || content instanceof Map<?, ?> map && map.isEmpty();
    }

    private static boolean hasEquals(Class<?> type) {
        return Stream.of(type.getMethods())
            .anyMatch(it -> it.getName().equals("equals") && it.getDeclaringClass() != Object.class);
    }

    /** Null if Jackson cannot write the value, as with a lock. */
    private byte[] bytes(Object value) {
        var out = new Sorting.Output(ANY, false);
        try {
            mapper.writeValue(out, value);
        } catch (IOException unwritable) {
            return null;
        }
        return Cbor.normal(out.toByteArray());
    }

    /** Null if Jackson cannot construct the type. That is allowed, since other languages may read it. */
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

    /** Those that hold contents. Compilers and proxies add fields with a $. */
    private static List<Field> fields(Class<?> type) {
        return Stream.<Class<?>>iterate(type, it -> it != null && !isOfJava(it), Class::getSuperclass)
            .flatMap(it -> Stream.of(it.getDeclaredFields()))
            .filter(it -> (it.getModifiers() & (Modifier.STATIC | Modifier.TRANSIENT)) == 0)
            .filter(it -> !it.isSynthetic() && !it.getName().contains("$") && it.trySetAccessible()).toList();
    }

    private Shape shape(Class<?> type, JavaType declared) throws JsonMappingException {
        var shape = plainShapes.get(type);
        if (shape == null) plainShapes.put(type, shape = analyse(mapper.constructType(type)));
        if (!shape.isBean || !declared.hasGenericTypes() || !declared.isTypeOrSuperTypeOf(type)) return shape;
        var exact = mapper.getTypeFactory().constructSpecializedType(declared, type, true);
        if (!shapes.containsKey(exact)) shapes.put(exact, analyse(exact));
        return shapes.get(exact);
    }

    private Shape analyse(JavaType type) throws JsonMappingException {
        var all = mapper.getSerializerProviderInstance();
        Object writer = all.findValueSerializer(type);
        boolean isBean = writer instanceof BeanSerializerBase || writer instanceof UnknownSerializer;
        boolean isContainer = Sorting.writesMembers(writer) || writer instanceof ReferenceTypeSerializer;
        var fields = isBean || isContainer ? fields(type.getRawClass()) : List.<Field>of();
        var getters = new ArrayList<Getter>();
        var written = new HashMap<String, AnnotatedMember>();
        var decided = isBean ? decided(type) : Set.<String>of();
        boolean hasObjectId = writer instanceof BeanSerializerBase bean && bean.usesObjectId();
        if (writer instanceof BeanSerializerBase bean) {
            var names = new HashSet<String>();
            bean.properties().forEachRemaining(it -> names.add(it.getName()));
            var description = mapper.getSerializationConfig().introspect(type);
            for (var property : description.findProperties()) {
                var member = property.getAccessor();
                if (member == null) continue;
                if (!names.contains(property.getName())) {
                    decided.add(stem(property.getInternalName()));
                    continue;
                }
                member.fixAccess(true);
                written.put(property.getInternalName(), member);
                hasObjectId |= member.hasAnnotation(JsonIdentityInfo.class);
                if (member.getRawType().isPrimitive() || member.getRawType() == String.class) continue;
                if (SHAPED.stream().anyMatch(member::hasAnnotation)) continue;
                boolean findsClass =
                    member.hasAnnotation(JsonTypeInfo.class) || member.hasAnnotation(JsonDeserialize.class);
                getters.add(new Getter(property.getName(), member, findsClass ? ANY : member.getType()));
            }
        }
        var shown = new ArrayList<Field>();
        var hidden = new ArrayList<Field>();
        var compared = new LinkedHashMap<Field, AnnotatedMember>();
        for (var field : fields) {
            var getter = written.remove(field.getName());
            if (getter != null) shown.add(field);
            if (decided.contains(stem(field.getName())) || isIgnoredType(field)) continue;
            if (getter == null) hidden.add(field);
            else if (!hasObjectId && !isShaped(getter)) compared.put(field, getter);
        }
        return new Shape(type, isBean, isContainer, all.findTypeSerializer(type) != null, hasObjectId,
            getters, shown, hidden, List.copyOf(written.values()), compared);
    }

    private static boolean isShaped(AnnotatedMember getter) {
        return SHAPED.stream().anyMatch(getter::hasAnnotation) || getter.hasAnnotation(JsonFormat.class)
            || getter.hasAnnotation(JsonDeserialize.class);
    }

    /**
     * Jackson fills a getter's collection if there is no setter. If each field is a property of its own, such
     * a getter only shows one of them again, which would get its members twice.
     */
    static void skipDerived(BeanDescription bean, BeanDeserializerBuilder builder) {
        var known = bean.findProperties().stream().map(it -> it.getInternalName()).toList();
        var fields = fields(bean.getBeanClass()).stream().map(Field::getName).toList();
        if (isOfJava(bean.getBeanClass()) || fields.isEmpty() || !known.containsAll(fields)) return;
        for (var property : bean.findProperties()) {
            boolean isSetterless = builder.findProperty(property.getFullName()) instanceof SetterlessProperty;
            if (isSetterless && !fields.contains(property.getInternalName())) {
                builder.removeProperty(property.getFullName());
                builder.addIgnorable(property.getName());
            }
        }
    }

    private static boolean isIgnoredType(Field field) {
        return field.getType().isAnnotationPresent(JsonIgnoreType.class);
    }

    /** The stems of the fields that annotations store or leave out, also through a mix-in or an accessor. */
    private Set<String> decided(JavaType type) {
        var config = mapper.getSerializationConfig();
        var info = config.introspectClassAnnotations(type).getClassInfo();
        var members = new ArrayList<AnnotatedMember>();
        info.fields().forEach(members::add);
        info.memberMethods().forEach(members::add);
        var stems = new HashSet<String>();
        for (var member : members) {
            // A setter's @JsonProperty stores nothing.
            var named = member.getAnnotation(JsonProperty.class);
            if (named != null && named.access() == JsonProperty.Access.AUTO) continue;
            if (DECIDED.stream().anyMatch(member::hasAnnotation)) stems.add(stem(member.getName()));
        }
        var ignored = config.getDefaultPropertyIgnorals(type.getRawClass(), info);
        if (ignored != null) ignored.getIgnored().forEach(it -> stems.add(stem(it)));
        var only = config.getDefaultPropertyInclusions(type.getRawClass(), info);
        if (only != null && only.getIncluded() != null) members.forEach(it -> stems.add(stem(it.getName())));
        return stems;
    }

    /** The same for a field and its accessors. */
    private static String stem(String name) {
        return name.replaceFirst("^(get|set|is|m)(?=\\p{Lu})|^_", "").toLowerCase(Locale.ROOT);
    }
}
