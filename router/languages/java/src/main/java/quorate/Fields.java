package quorate;

import com.google.protobuf.CodedInputStream;
import com.google.protobuf.WireFormat;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.UnaryOperator;

/** A message of Protocol Buffers that is being written or read. */
final class Fields {
    private record Field(int number, Object raw) {}

    private final List<Field> fields = new ArrayList<>();
    private Fields root = this;
    private QuorateException unreadable;
    /** The session that holds the grants in this message. */
    Session session;

    <T> Fields put(int number, Codec<T> codec, T value) {
        fields.add(new Field(number, Objects.requireNonNull(codec.write().apply(value))));
        return this;
    }

    <T> Fields putPresent(int number, Codec<T> codec, T value) {
        return value == null ? this : put(number, codec, value);
    }

    <T> Fields putAll(int number, Codec<T> codec, Iterable<? extends T> values) {
        values.forEach(value -> put(number, codec, value));
        return this;
    }

    Fields addAll(Fields other) {
        fields.addAll(other.fields);
        return this;
    }

    void remove(int number) { fields.removeIf(field -> field.number == number); }

    /** Replaces the bytes of one of the fields with that number. */
    void change(int number, int index, UnaryOperator<byte[]> change) {
        for (var iterator = fields.listIterator(); iterator.hasNext(); ) {
            var field = iterator.next();
            if (field.number == number && index-- == 0) {
                iterator.set(new Field(number, change.apply((byte[]) field.raw)));
            }
        }
    }

    byte[] bytes() {
        var out = new ByteArrayOutputStream(128);
        for (var field : fields) {
            if (field.raw instanceof byte[] data) {
                writeVarint(out, field.number << 3 | WireFormat.WIRETYPE_LENGTH_DELIMITED);
                writeVarint(out, data.length);
                out.writeBytes(data);
            } else if (field.raw instanceof Double real) {
                writeVarint(out, field.number << 3 | WireFormat.WIRETYPE_FIXED64);
                for (int bit = 0; bit < 64; bit += 8) out.write((int) (Double.doubleToLongBits(real) >> bit));
            } else {
                writeVarint(out, field.number << 3 | WireFormat.WIRETYPE_VARINT);
                writeVarint(out, (Long) field.raw);
            }
        }
        return out.toByteArray();
    }

    private static void writeVarint(ByteArrayOutputStream out, long rest) {
        for (; rest >>> 7 != 0; rest >>>= 7) out.write((int) rest | 0x80);
        out.write((int) rest);
    }

    static Fields parse(byte[] data, Session session) {
        var message = new Fields();
        message.session = session;
        try {
            for (var in = CodedInputStream.newInstance(data); !in.isAtEnd(); ) {
                int tag = in.readTag();
                message.fields.add(new Field(tag >>> 3, switch (tag & 7) {
                    case WireFormat.WIRETYPE_VARINT -> in.readInt64();
                    case WireFormat.WIRETYPE_FIXED64 -> in.readDouble();
                    case WireFormat.WIRETYPE_LENGTH_DELIMITED -> in.readByteArray();
                    default -> in.skipField(tag);
                }));
            }
        } catch (IOException error) {
            throw malformed(error);
        }
        return message;
    }

    private static QuorateException malformed(IOException error) {
        return new ProtocolException("a malformed response", Retry.AMBIGUOUS).because(error);
    }

    Fields inner(byte[] data) {
        var message = parse(data, session);
        message.root = root;
        return message;
    }

    /** Notes a value that does not fit its type, so that the rest can still be read. */
    void note(QuorateException error) {
        if (root.unreadable == null) root.unreadable = error;
    }

    /** Reads the message, and then throws the first error that {@link #note} has recorded, if any. */
    <T> T decode(Function<Fields, T> read) {
        var copy = new Fields().addAll(this);
        copy.session = session;
        T result = read.apply(copy);
        if (copy.unreadable == null) return result;
        copy.unreadable.partial = result;
        throw copy.unreadable;
    }

    Object raw(int number) {
        for (var field : fields) if (field.number == number) return field.raw;
        return null;
    }

    <T> T one(int number, Codec<T> codec) { return codec.read().apply(raw(number), this); }

    <T> T optional(int number, Codec<T> codec) { return raw(number) == null ? null : one(number, codec); }

    <T> List<T> list(int number, Codec<T> codec) {
        var values = new ArrayList<T>();
        boolean isReal = codec == Codec.SECONDS, packs = isReal || codec == Codec.INT || codec == Codec.BOOL;
        try {
            for (var field : fields) {
                if (field.number != number) continue;
                if (packs && field.raw instanceof byte[] packed) {
                    for (var in = CodedInputStream.newInstance(packed); !in.isAtEnd(); ) {
                        values.add(
                            codec.read().apply(isReal ? (Object) in.readDouble() : in.readInt64(), this));
                    }
                } else {
                    values.add(codec.read().apply(field.raw, this));
                }
            }
        } catch (IOException error) {
            throw malformed(error);
        }
        return values;
    }

    <K, V> Map<K, V> dict(int number, Codec<Map.Entry<K, V>> codec) {
        var entries = new Found<K, V>();
        list(number, codec).forEach(pair -> entries.put(pair.getKey(), pair.getValue()));
        return entries;
    }

    long sum(int number) { return list(number, Codec.INT).stream().mapToLong(it -> it).sum(); }
}
