package quorate;

import com.fasterxml.jackson.annotation.JsonPropertyOrder;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.BeanProperty;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.JsonSerializer;
import com.fasterxml.jackson.databind.SerializationConfig;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.annotation.JsonDeserialize;
import com.fasterxml.jackson.databind.jsontype.TypeSerializer;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.ser.BeanSerializerModifier;
import com.fasterxml.jackson.databind.ser.ContainerSerializer;
import com.fasterxml.jackson.databind.ser.ContextualSerializer;
import com.fasterxml.jackson.databind.ser.std.StaticListSerializerBase;
import com.fasterxml.jackson.databind.type.CollectionType;
import com.fasterxml.jackson.databind.type.MapType;
import com.fasterxml.jackson.databind.type.TypeFactory;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.EnumMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.Spliterator;

/**
 * Sorts sets and maps, so that equal ones have equal bytes. Two kinds keep their order, since it comes back:
 * a set that is declared as a LinkedHashSet, and a map that has an order. Jackson writes the members first,
 * because Python sorts by the stored form.
 */
final class SortingSerializer extends ContainerSerializer<Object> implements ContextualSerializer {
    private final JsonSerializer<Object> delegate;
    private final boolean isDeclaredOrder;

    @SuppressWarnings("unchecked")
    private SortingSerializer(JsonSerializer<?> delegate, boolean isDeclaredOrder) {
        super(delegate.handledType(), false);
        this.delegate = (JsonSerializer<Object>) delegate;
        this.isDeclaredOrder = isDeclaredOrder;
    }

    /** The buffer for one encoded value, in which sets and maps are sorted in place. */
    static final class Output extends ByteArrayOutputStream {
        private final JavaType type;
        /** Whether sorting is off, since an object with @JsonIdentityInfo must precede its references. */
        private final boolean keepsOrder;

        Output(JavaType type, boolean keepsOrder) {
            this.type = type;
            this.keepsOrder = keepsOrder;
        }

        private void sort(int start, boolean isWrapped) {
            var whole = Cbor.at(buf, start);
            var item = isWrapped ? whole.parts().get(1) : whole;
            if (item.parts().isEmpty()) return;
            var sorted = new ByteArrayOutputStream(count - start);
            for (var part : item.sorted()) sorted.write(buf, part.start(), part.end() - part.start());
            System.arraycopy(sorted.toByteArray(), 0, buf, item.parts().get(0).start(), sorted.size());
        }
    }

    static void addTo(SimpleModule module) {
        module.setSerializerModifier(new BeanSerializerModifier() {
            @Override
            public JsonSerializer<?> modifyCollectionSerializer(
                SerializationConfig config, CollectionType type, BeanDescription bean,
                JsonSerializer<?> base) {
                return type.isTypeOrSubTypeOf(List.class) ? base : wrap(base, false);
            }

            @Override
            public JsonSerializer<?> modifyMapSerializer(
                SerializationConfig config, MapType type, BeanDescription bean, JsonSerializer<?> base) {
                boolean isSorted = config.isEnabled(SerializationFeature.ORDER_MAP_ENTRIES_BY_KEYS);
                return isSorted ? base : wrap(base, false);
            }
        });
    }

    /**
     * Whether the serializer is one of Jackson's writers of arrays, collections and maps, and not the
     * program's own.
     */
    static boolean writesMembers(Object writer) {
        return writer instanceof ContainerSerializer || writer instanceof StaticListSerializerBase;
    }

    private static JsonSerializer<?> wrap(JsonSerializer<?> delegate, boolean isDeclaredOrder) {
        return writesMembers(delegate) ? new SortingSerializer(delegate, isDeclaredOrder) : delegate;
    }

    private static boolean hasOrder(Class<?> type) {
        return LinkedHashSet.class.isAssignableFrom(type) || type.getName().equals("java.util.SequencedSet");
    }

    private static boolean namesOrder(JavaType type) {
        return hasOrder(type.getRawClass()) || type.isArrayType() && namesOrder(type.getContentType())
            || type.getBindings().getTypeParameters().stream().anyMatch(SortingSerializer::namesOrder);
    }

    @Override
    public JsonSerializer<?> createContextual(SerializerProvider provider, BeanProperty field)
        throws JsonMappingException {
        var fitted = provider.handleSecondaryContextualization(delegate, field);
        if (field == null || field.getType() == null) return wrap(fitted, false);
        var keys = field.getAnnotation(JsonPropertyOrder.class);
        if (keys != null && keys.alphabetic() && field.getType().isMapLikeType()) return fitted;
        var read = field.getAnnotation(JsonDeserialize.class);
        boolean isReadInOrder = read != null && (hasOrder(read.as()) || hasOrder(read.contentAs()));
        return wrap(fitted, isReadInOrder || namesOrder(field.getType()));
    }

    /** Returns the output if the value is to be sorted in it, or else null. */
    private Output outputToSort(Object value, JsonGenerator out) throws IOException {
        if (!(out.getOutputTarget() instanceof Output output) || output.keepsOrder) return null;
        if (value instanceof Set<?> set && set.size() > 1) {
            if ((isDeclaredOrder || namesOrder(output.type)) && isLinked(set)) return null;
        } else if (value instanceof Map<?, ?> map && map.size() > 1) {
            // The maps of other libraries may have an order and not say so.
            var entries = map.entrySet();
            if (!Shapes.isJdkType(entries.getClass())) return null;
            if (map instanceof EnumMap || isLinked(entries)) return null;
        } else {
            return null;
        }
        out.flush();
        return output;
    }

    private static boolean isLinked(Set<?> set) {
        return set.spliterator().hasCharacteristics(Spliterator.ORDERED);
    }

    @Override
    public void serialize(Object value, JsonGenerator out, SerializerProvider provider) throws IOException {
        var output = outputToSort(value, out);
        int start = output == null ? 0 : output.size();
        delegate.serialize(value, out, provider);
        if (output == null) return;
        out.flush();
        output.sort(start, false);
    }

    @Override
    public void serializeWithType(
        Object value, JsonGenerator out, SerializerProvider provider, TypeSerializer ids) throws IOException {
        var place = ids.getTypeInclusion();
        boolean isWrapped = place == JsonTypeInfo.As.WRAPPER_ARRAY || place == JsonTypeInfo.As.WRAPPER_OBJECT
            || place == JsonTypeInfo.As.PROPERTY && value instanceof Set;
        var output = isWrapped ? outputToSort(value, out) : null;
        int start = output == null ? 0 : output.size();
        delegate.serializeWithType(value, out, provider, ids);
        if (output == null) return;
        out.flush();
        output.sort(start, true);
    }

    @Override
    public boolean isEmpty(SerializerProvider provider, Object value) {
        return delegate.isEmpty(provider, value);
    }

    @Override
    public JavaType getContentType() {
        return delegate instanceof ContainerSerializer<?> it
            ? it.getContentType() : TypeFactory.unknownType();
    }

    @Override
    public JsonSerializer<?> getContentSerializer() {
        return delegate instanceof ContainerSerializer<?> it ? it.getContentSerializer() : null;
    }

    @Override
    public boolean hasSingleElement(Object value) {
        return delegate instanceof ContainerSerializer<Object> it && it.hasSingleElement(value);
    }

    @Override
    protected ContainerSerializer<?> _withValueTypeSerializer(TypeSerializer ids) {
        if (!(delegate instanceof ContainerSerializer<?> it)) return this;
        return new SortingSerializer(it.withValueTypeSerializer(ids), isDeclaredOrder);
    }
}
