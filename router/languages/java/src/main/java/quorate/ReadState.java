package quorate;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.ObjectWriter;
import com.fasterxml.jackson.dataformat.cbor.CBORParser;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * The extra state of decoding one value: the stored bytes, and the parts that Jackson has converted to
 * another kind, such as "5" to a Long. Annotations, modules and settings can make that the proper form, in
 * more ways than a reader can see. So a conversion counts as right if the program writes that part the same
 * way.
 */
final class ReadState {
    private static final Pattern DATE = Pattern.compile(
        "\\d{4}-\\d\\d-\\d\\dT\\d\\d:\\d\\d:\\d\\d(\\.\\d{1,9})?(Z|[-+]\\d\\d(:\\d\\d){1,2})");
    private final byte[] data;
    private Map<Part, Class<?>> converted;

    /**
     * A scalar inside a value. The path has no indexes, since sets change their order. It is null for a part
     * that Jackson has buffered.
     */
    private record Part(String path, String kind, String content) {
        static Part at(JsonParser in) throws IOException {
            String path = in instanceof CBORParser ? "" : null;
            for (var context = in.getParsingContext(); path != null && context != null;
                context = context.getParent()) {
                if (context.inObject()) path = "." + context.getCurrentName() + path;
            }
            return switch (in.currentToken()) {
                case VALUE_STRING -> new Part(path, "a text", in.getText());
                case VALUE_NUMBER_INT -> new Part(path, "an integer", in.getText());
                case VALUE_NUMBER_FLOAT -> new Part(path, "a float", Double.toString(in.getDoubleValue()));
                case VALUE_EMBEDDED_OBJECT -> new Part(path, "a byte string", "");
                default -> new Part(path, "a boolean", in.getText());
            };
        }
    }

    ReadState(byte[] data) { this.data = data; }

    /** Notes that the current token is read as a type of another kind. */
    static void noteConversion(JsonParser in, DeserializationContext context, Class<?> type)
        throws IOException {
        if (!(context.getAttribute(ReadState.class) instanceof ReadState reading)) return;
        if (reading.converted == null) reading.converted = new LinkedHashMap<>();
        reading.converted.put(Part.at(in), type);
    }

    /** Throws unless the program writes each converted part as it is stored. */
    void checkConversions(ObjectWriter writer, Object value) throws IOException {
        if (converted == null) return;
        try (var in = writer.getFactory().createParser(writer.writeValueAsBytes(value))) {
            while (in.nextToken() != null) {
                if (!in.currentToken().isScalarValue()) continue;
                var part = Part.at(in);
                converted.remove(part);
                converted.remove(new Part(null, part.kind, part.content));
            }
        }
        if (converted.isEmpty()) return;
        var part = converted.keySet().iterator().next();
        throw new IOException((part.path == null ? "a part" : "value" + part.path) + " is " + part.kind
            + " that is no " + converted.get(part).getSimpleName()
            + ". Read it as the type that was stored, or give the field a @JsonFormat");
    }

    /** Whether the current token has the tag of a date. */
    static boolean isDate(JsonParser in, DeserializationContext context) throws IOException {
        if (!in.hasToken(JsonToken.VALUE_STRING)) return false;
        if (in instanceof CBORParser cbor) return cbor.getCurrentTag() == Cbor.DATE_TAG;
        // Jackson's buffers drop tags. It uses them for the fields before a type id, for example.
        String text = in.getText();
        if (!DATE.matcher(text).matches()) return false;
        int size = text.length();
        String head = size < 24 ? "" + (char) (0x60 + size) : "" + (char) 0x78 + (char) size;
        return context.getAttribute(ReadState.class) instanceof ReadState reading
            && new String(reading.data, ISO_8859_1).contains("\u00c0" + head + text);
    }
}
