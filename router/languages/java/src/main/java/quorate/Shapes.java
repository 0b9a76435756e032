package quorate;

import com.fasterxml.jackson.annotation.JacksonInject;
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
import com.fasterxml.jackson.annotation.JsonUnwrapped;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.annotation.JsonDeserialize;
import com.fasterxml.jackson.databind.annotation.JsonSerialize;
import com.fasterxml.jackson.databind.deser.BeanDeserializerBuilder;
import com.fasterxml.jackson.databind.deser.impl.SetterlessProperty;
import com.fasterxml.jackson.databind.introspect.AnnotatedMember;
import com.fasterxml.jackson.databind.ser.impl.UnknownSerializer;
import com.fasterxml.jackson.databind.ser.std.BeanSerializerBase;
import com.fasterxml.jackson.databind.ser.std.JsonValueSerializer;
import com.fasterxml.jackson.databind.ser.std.ReferenceTypeSerializer;
import com.fasterxml.jackson.databind.type.TypeFactory;
import java.lang.annotation.Annotation;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;

/** Finds out which fields of a class Jackson writes, and by which getters. */
final class Shapes {
    static final JavaType ANY = TypeFactory.unknownType();
    /** Annotations with which the program decides whether a field is stored. */
    private static final List<Class<? extends Annotation>> DECIDING_ANNOTATIONS = List.of(JsonIgnore.class,
        JsonProperty.class, JsonBackReference.class, JacksonInject.class);
    /** Annotations with which the program decides which parts of a field's value are stored. */
    private static final List<Class<? extends Annotation>> SHAPING_ANNOTATIONS = List.of(JsonSerialize.class,
        JsonIncludeProperties.class, JsonIdentityReference.class, JsonFilter.class);
    /** Properties of Hibernate's proxies. Programs ignore them everywhere, and they hold no data. */
    private static final Set<String> PROXY_PROPERTIES = Set.of("hibernateLazyInitializer", "handler");
    private final ObjectMapper mapper;
    private final Map<JavaType, Shape> shapes = new ConcurrentHashMap<>();
    private final Map<Class<?>, Shape> plainShapes = new ConcurrentHashMap<>();

    record Getter(String name, AnnotatedMember member, JavaType type) {}

    /**
     * How Jackson writes a class.
     *
     * @param hidden the fields that no getter of the same name shows
     * @param others the getters that may show them under another name
     * @param compared the fields that have a getter of the same name, each with that getter
     */
    record Shape(JavaType type, boolean isBean, boolean isContainer,
        boolean hasObjectId, List<Getter> getters, List<Field> shown, List<Field> hidden,
        List<AnnotatedMember> others, Map<Field, AnnotatedMember> compared) {}

    Shapes(ObjectMapper mapper) { this.mapper = mapper; }

    static boolean isJdkType(Class<?> type) {
        return type.isPrimitive() || type.getName().startsWith("java.");
    }

    static boolean hasEquals(Class<?> type) {
        return Stream.of(type.getMethods())
            .anyMatch(it -> it.getName().equals("equals") && it.getDeclaringClass() != Object.class);
    }

    /**
     * Returns the fields that hold data. It skips transient ones, and those with a $, which compilers and
     * proxies add.
     */
    static List<Field> fields(Class<?> type) {
        return allFields(type).stream()
            .filter(it -> !Modifier.isTransient(it.getModifiers()) && !it.getName().contains("$")).toList();
    }

    static List<Field> allFields(Class<?> type) {
        return Stream.<Class<?>>iterate(type, it -> it != null && !isJdkType(it), Class::getSuperclass)
            .flatMap(it -> Stream.of(it.getDeclaredFields()))
            .filter(it -> !Modifier.isStatic(it.getModifiers()) && !it.isSynthetic() && it.trySetAccessible())
            .toList();
    }

    Shape of(Class<?> type, JavaType declared) throws JsonMappingException {
        var shape = plainShapes.get(type);
        if (shape == null) plainShapes.put(type, shape = analyse(mapper.constructType(type)));
        if (!shape.isBean || !declared.hasGenericTypes() || !declared.isTypeOrSuperTypeOf(type)) return shape;
        var exact = mapper.getTypeFactory().constructSpecializedType(declared, type, true);
        if (!shapes.containsKey(exact)) shapes.put(exact, analyse(exact));
        return shapes.get(exact);
    }

    private Shape analyse(JavaType type) throws JsonMappingException {
        var provider = mapper.getSerializerProviderInstance();
        Object writer = provider.findValueSerializer(type);
        boolean isBean = writer instanceof BeanSerializerBase || writer instanceof UnknownSerializer;
        boolean isContainer =
            SortingSerializer.writesMembers(writer) || writer instanceof ReferenceTypeSerializer;
        var raw = type.getRawClass();
        boolean hasFields = isBean || isContainer || writer instanceof JsonValueSerializer;
        var fields = hasFields ? fields(raw) : List.<Field>of();
        // Guava's multimaps keep all their contents in transient fields.
        if (isBean && fields.isEmpty() && hasEquals(raw)) fields = allFields(raw);
        var getters = new ArrayList<Getter>();
        var written = new HashMap<String, AnnotatedMember>();
        var decided = hasFields && !isContainer ? findDecidedStems(type) : Set.<String>of();
        boolean hasObjectId = writer instanceof BeanSerializerBase bean && bean.usesObjectId();
        if (writer instanceof BeanSerializerBase bean) {
            var names = new HashSet<String>();
            bean.properties().forEachRemaining(it -> names.add(it.getName()));
            var description = mapper.getSerializationConfig().introspect(type);
            var anyGetter = description.findAnyGetter();
            if (anyGetter != null) {
                anyGetter.fixAccess(true);
                written.put("", anyGetter);
                getters.add(new Getter(anyGetter.getName(), anyGetter, anyGetter.getType()));
            }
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
                if (hidesParts(member)) continue;
                boolean findsClass = member.hasAnnotation(JsonTypeInfo.class) || namesClass(member);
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
            else if (!hasObjectId && !getter.hasAnnotation(JsonUnwrapped.class)) compared.put(field, getter);
        }
        return new Shape(type, isBean, isContainer, hasObjectId,
            getters, shown, hidden, List.copyOf(written.values()), compared);
    }

    /** Whether an annotation may leave out parts of the getter's result. */
    private static boolean hidesParts(AnnotatedMember getter) {
        var ignored = getter.getAnnotation(JsonIgnoreProperties.class);
        return SHAPING_ANNOTATIONS.stream().anyMatch(getter::hasAnnotation)
            || ignored != null && !PROXY_PROPERTIES.containsAll(List.of(ignored.value()));
    }

    /** Whether an annotation may choose the class of the result, or of its members. */
    private static boolean namesClass(AnnotatedMember getter) {
        var annotation = getter.getAnnotation(JsonDeserialize.class);
        return annotation != null && !(getter.getType().isContainerType() && annotation.as() != Void.class
            && annotation.contentAs() == Void.class
            && annotation.contentUsing() == JsonDeserializer.None.class);
    }

    /** Whether an annotation says how to store what the getter returns. */
    static boolean isShaped(AnnotatedMember getter) {
        return hidesParts(getter) || getter.hasAnnotation(JsonFormat.class)
            || getter.hasAnnotation(JsonDeserialize.class);
    }

    /**
     * Makes Jackson ignore derived getters when it reads. Without a setter, Jackson fills the collection that
     * a getter returns. If each field is a property of its own, such a getter only exposes one of them again,
     * and that field would get its members twice.
     */
    static void skipDerived(BeanDescription bean, BeanDeserializerBuilder builder) {
        var known = bean.findProperties().stream().filter(it -> it.couldSerialize())
            .map(it -> it.getInternalName()).toList();
        var fields = allFields(bean.getBeanClass()).stream().filter(it -> !it.getType().isPrimitive())
            .map(Field::getName).toList();
        if (fields.isEmpty() || !known.containsAll(fields)) return;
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
    private Set<String> findDecidedStems(JavaType type) {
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
            if (DECIDING_ANNOTATIONS.stream().anyMatch(member::hasAnnotation)) {
                stems.add(stem(member.getName()));
            }
        }
        var ignored = config.getDefaultPropertyIgnorals(type.getRawClass(), info);
        if (ignored != null) ignored.getIgnored().forEach(it -> stems.add(stem(it)));
        var only = config.getDefaultPropertyInclusions(type.getRawClass(), info);
        if (only != null && only.getIncluded() != null) members.forEach(it -> stems.add(stem(it.getName())));
        return stems;
    }

    /**
     * Strips a prefix such as get or set and ignores case, so that a field and its accessors get the same
     * name.
     */
    private static String stem(String name) {
        return name.replaceFirst("^(get|set|is|m)(?=\\p{Lu})|^_", "").toLowerCase(Locale.ROOT);
    }
}
