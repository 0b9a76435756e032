package quorate;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.util.JsonParserDelegate;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.JsonSerializable;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.deser.std.DelegatingDeserializer;
import com.fasterxml.jackson.databind.deser.std.JsonNodeDeserializer;
import com.fasterxml.jackson.databind.deser.std.UntypedObjectDeserializer;
import com.fasterxml.jackson.databind.jsontype.TypeDeserializer;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.DoubleNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.POJONode;
import com.fasterxml.jackson.databind.node.TextNode;
import com.fasterxml.jackson.databind.ser.std.SerializableSerializer;
import java.io.IOException;
import java.time.OffsetDateTime;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Set;
import java.util.function.UnaryOperator;

/** Keeps dates in an Object or a JsonNode. {@link StrictDeserializer} reads the numbers of an Object. */
final class Untyped {
    private Untyped() {}

    @SuppressWarnings("unchecked")
    static void addTo(SimpleModule module) {
        module.addDeserializer(Object.class, new Objects()).addSerializer(JsonNode.class, new TreeWriter());
        for (var type : List.of(JsonNode.class, ObjectNode.class, ArrayNode.class)) {
            module.addDeserializer((Class<Object>) (Class<?>) type,
                new TreeReader(JsonNodeDeserializer.getDeserializer(type)));
        }
    }

    /** Replaces the leaves of a tree in place. */
    private static JsonNode replaceLeaves(JsonNode node, UnaryOperator<JsonNode> leaf) {
        if (node instanceof ObjectNode object) {
            object.fieldNames().forEachRemaining(
                name -> object.set(name, replaceLeaves(object.get(name), leaf)));
        } else if (node instanceof ArrayNode array) {
            for (int i = 0; i < array.size(); i++) array.set(i, replaceLeaves(array.get(i), leaf));
        }
        return leaf.apply(node);
    }

    /** A node that the program sees as text, but that is written back as a date. */
    private static final class DateNode extends TextNode {
        DateNode(String text) { super(text); }
    }

    private static final class Objects extends UntypedObjectDeserializer {
        Objects() { super((JavaType) null, null); }

        @Override
        public Object deserialize(JsonParser in, DeserializationContext context) throws IOException {
            if (ReadState.isDate(in, context)) return OffsetDateTime.parse(in.getText());
            return super.deserialize(in, context);
        }

        /** Where values have type ids, a Long has one too, and only an Integer has none. */
        @Override
        public Object deserializeWithType(JsonParser in, DeserializationContext context, TypeDeserializer ids)
            throws IOException {
            if (in.hasToken(JsonToken.VALUE_NUMBER_INT)) return in.getNumberValue();
            return super.deserializeWithType(in, context, ids);
        }
    }

    private static final class TreeReader extends DelegatingDeserializer {
        TreeReader(JsonDeserializer<?> delegate) { super(delegate); }

        @Override
        protected JsonDeserializer<?> newDelegatingInstance(JsonDeserializer<?> delegate) {
            return new TreeReader(delegate);
        }

        @Override
        public Object getAbsentValue(DeserializationContext context) throws JsonMappingException {
            return _delegatee.getAbsentValue(context);
        }

        @Override
        public Object deserialize(JsonParser in, DeserializationContext context) throws IOException {
            Set<String> dates = Collections.newSetFromMap(new IdentityHashMap<>());
            var tree = (JsonNode) super.deserialize(new JsonParserDelegate(in) {
                @Override
                public String getText() throws IOException {
                    String text = in.getText();
                    if (ReadState.isDate(in, context)) dates.add(text);
                    return text;
                }
            }, context);
            return replaceLeaves(tree, it -> it.isFloat() ? DoubleNode.valueOf(it.doubleValue())
                : dates.contains(it.textValue()) ? new DateNode(it.textValue()) : it);
        }
    }

    private static final class TreeWriter extends SerializableSerializer {
        @Override
        public void serialize(JsonSerializable tree, JsonGenerator out, SerializerProvider provider)
            throws IOException {
            replaceLeaves(((JsonNode) tree).deepCopy(),
                it -> it.isBigInteger() ? new POJONode(it.bigIntegerValue())
                    : it instanceof DateNode ? new POJONode(OffsetDateTime.parse(it.textValue())) : it)
                .serialize(out, provider);
        }
    }
}
