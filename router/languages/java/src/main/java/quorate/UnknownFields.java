package quorate;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.AnnotationIntrospector;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.cfg.MapperConfig;
import com.fasterxml.jackson.databind.deser.DeserializationProblemHandler;
import com.fasterxml.jackson.databind.introspect.Annotated;
import com.fasterxml.jackson.databind.introspect.AnnotationIntrospectorPair;
import java.io.IOException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;

/** Carries the stored fields that a class lacks, such as a newer program's, over to an updated value. */
final class UnknownFields {
    private final ObjectMapper mapper;
    /** A copy of the mapper that overrules {@code ignoreUnknown}, which would hide unknown fields. */
    private ObjectMapper reporting;

    UnknownFields(ObjectMapper mapper) { this.mapper = mapper; }

    /** Returns the names of the fields, at any depth, that Jackson skips when it reads the data. */
    Set<String> namesIn(byte[] data, JavaType type) {
        var names = new HashSet<String>();
        var reader = reporting().readerFor(type).withHandler(new DeserializationProblemHandler() {
            @Override
            public boolean handleUnknownProperty(DeserializationContext context, JsonParser in,
                JsonDeserializer<?> deserializer, Object bean, String name) throws IOException {
                names.add(name);
                in.skipChildren();
                return true;
            }
        });
        try {
            reader.withAttribute(ReadState.class, new ReadState(data)).readValue(data);
        } catch (IOException error) {
            throw QuorateException.invalid("cannot find the fields that the class lacks").because(error);
        }
        return names;
    }

    /** Copies the mapper on first use, since the program configures it after this object is made. */
    private synchronized ObjectMapper reporting() {
        if (reporting != null) return reporting;
        var own = mapper.getDeserializationConfig().getAnnotationIntrospector();
        var overruling = new AnnotationIntrospectorPair(own, AnnotationIntrospector.nopInstance()) {
            @Override
            public JsonIgnoreProperties.Value findPropertyIgnoralByName(MapperConfig<?> config, Annotated a) {
                var ignored = super.findPropertyIgnoralByName(config, a);
                return ignored == null ? null : ignored.withoutIgnoreUnknown();
            }
        };
        return reporting = mapper.copy().setAnnotationIntrospector(overruling);
    }

    /**
     * Returns {@code updated} with the fields of {@code stored} that the codec does not read. Throws if such
     * a field is in a list or set that has changed, since nothing says which element it now belongs to.
     */
    static <T> byte[] keep(Codec<T> codec, byte[] stored, byte[] updated) {
        var names = codec.unknownNames().apply(stored);
        if (names.isEmpty()) return updated;
        byte[] known = rewrite(codec, stored);
        byte[] merged = merge(Cbor.at(stored, 0), Cbor.at(known, 0), Cbor.at(updated, 0), names, "value");
        // The update may have chosen another subclass, which has a field of that name.
        if (Arrays.equals(rewrite(codec, merged), rewrite(codec, updated))) return merged;
        throw refusal("the new value would read", names.iterator().next());
    }

    private static <T> byte[] rewrite(Codec<T> codec, byte[] data) {
        return Cbor.normalize((byte[]) codec.write().apply(codec.decode(data)));
    }

    /** {@code known} is what the program writes for {@code stored} if it changes nothing. */
    private static byte[] merge(Cbor stored, Cbor known, Cbor updated, Set<String> names, String path) {
        String lost = findLost(stored, known, names);
        if (lost == null || !updated.isDict() && updated.parts().isEmpty()) return updated.bytes();
        if (!stored.isDict() || !known.isDict() || !updated.isDict()) {
            if (Arrays.equals(known.bytes(), Cbor.normalize(updated.bytes()))) return stored.bytes();
            throw refusal("the list or set " + path + " has changed, and would lose", lost);
        }
        Map<String, Cbor> before = known.entries(), after = updated.entries();
        var merged = new LinkedHashMap<String, byte[]>();
        after.forEach((name, part) -> merged.put(name, part.bytes()));
        stored.entries().forEach((name, part) -> {
            if (before.containsKey(name)) {
                if (!after.containsKey(name)) return; // The program has removed it.
                merged.put(name, merge(part, before.get(name), after.get(name), names, path + "." + name));
            } else if (names.contains(name)) {
                merged.putIfAbsent(name, part.bytes());
            } else if (findLost(part, null, names) instanceof String inner) {
                throw refusal(path + "." + name + " is not written under that name, and would lose", inner);
            }
        });
        return Cbor.dict(merged);
    }

    /**
     * Returns one of the names that {@code stored} has more often than {@code known}, or null. It counts,
     * because one class may have a field that another lacks.
     */
    private static String findLost(Cbor stored, Cbor known, Set<String> names) {
        var counts = new HashMap<String, Integer>();
        count(stored, 1, counts);
        if (known != null) count(known, -1, counts);
        return counts.keySet().stream().filter(it -> names.contains(it) && counts.get(it) > 0).findFirst()
            .orElse(null);
    }

    private static void count(Cbor item, int step, Map<String, Integer> counts) {
        item.entries().keySet().forEach(name -> counts.merge(name, step, Integer::sum));
        item.parts().forEach(part -> count(part, step, counts));
    }

    private static QuorateException refusal(String harm, String name) {
        return QuorateException.invalid(harm + " the stored field \"" + name + "\", which this program lacks:"
            + " add it to the class, or replace the whole value with put or set");
    }
}
