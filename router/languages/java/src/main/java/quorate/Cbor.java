package quorate;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** An item of well-formed CBOR, from {@code start} to {@code end}. A dict's parts are keys and values. */
record Cbor(byte[] data, int start, int end, long number, List<Cbor> parts) {
    static final int DATE_TAG = 0;
    private static final int NEGATIVE = 1, BYTES = 2, TEXT = 3, LIST = 4, DICT = 5, TAG = 6, SIMPLE = 7;
    private static final int HALF = 0xf9, SINGLE = 0xfa, DOUBLE = 0xfb, BREAK = 0xff, INDEFINITE = 31;

    static Cbor at(byte[] data, int start) {
        int kind = (data[start] & 0xff) >> 5, size = data[start] & 31, end = start + 1;
        long number = size < 24 ? size : 0;
        for (int bytesLeft = size < 24 || size == INDEFINITE ? 0 : 1 << size - 24;
            bytesLeft > 0; bytesLeft--) {
            number = number << 8 | data[end++] & 0xff;
        }
        if (size != INDEFINITE && (kind == BYTES || kind == TEXT)) end += (int) number;
        long count = kind == LIST ? number : kind == DICT ? 2 * number : kind == TAG ? 1 : 0;
        var parts = new ArrayList<Cbor>();
        while (size == INDEFINITE ? data[end] != (byte) BREAK : parts.size() < count) {
            parts.add(at(data, end));
            end = parts.get(parts.size() - 1).end;
        }
        return new Cbor(data, start, size == INDEFINITE ? end + 1 : end, number, parts);
    }

    /**
     * Returns canonical bytes, which are equal for values that differ only in encoding or in the order of
     * keys.
     */
    static byte[] normalize(byte[] data) { return at(data, 0).encodeStored(true); }

    /**
     * Whether the data has a decimal fraction (tag 4), which Jackson writes for a BigDecimal and Python does
     * not read.
     */
    static boolean hasFraction(byte[] data) {
        for (int i = 0; i + 1 < data.length; i++) {
            if (data[i] == (byte) 0xc4 && data[i + 1] == (byte) 0x82) return at(data, 0).hasFraction();
        }
        return false;
    }

    private boolean hasFraction() {
        return kind() == TAG && number == 4 || parts.stream().anyMatch(part -> part.hasFraction());
    }

    boolean isDict() { return kind() == DICT; }

    byte[] bytes() { return Arrays.copyOfRange(data, start, end); }

    /** Returns a dict's values by their keys, in order. */
    Map<String, Cbor> entries() {
        var entries = new LinkedHashMap<String, Cbor>();
        for (int i = 0; isDict() && i < parts.size(); i += 2) {
            entries.put(new String(parts.get(i).content(), UTF_8), parts.get(i + 1));
        }
        return entries;
    }

    static byte[] dict(Map<String, byte[]> entries) {
        var out = new ByteArrayOutputStream();
        writeHead(out, DICT, entries.size());
        entries.forEach((key, value) -> {
            writeString(out, TEXT, key.getBytes(UTF_8));
            out.writeBytes(value);
        });
        return out.toByteArray();
    }

    private int kind() { return (data[start] & 0xff) >> 5; }

    /** Returns the parts in sorted order: a dict's by key, and a list's as Python sorts a stored set. */
    List<Cbor> sorted() {
        record Ranked(byte[] rank, List<Cbor> parts) {}
        int step = kind() == DICT ? 2 : 1;
        var entries = new ArrayList<Ranked>();
        for (int i = 0; i + step <= parts.size(); i += step) {
            entries.add(new Ranked(parts.get(i).rank(), parts.subList(i, i + step)));
        }
        entries.sort(Comparator.comparing(Ranked::rank, Arrays::compareUnsigned));
        var sorted = new ArrayList<Cbor>(parts.size());
        for (var entry : entries) sorted.addAll(entry.parts);
        return sorted;
    }

    /**
     * Returns the item's sort key. Integers come first, then texts by code point, then all else by its stored
     * bytes.
     */
    private byte[] rank() {
        var out = new ByteArrayOutputStream();
        out.write(kind() <= NEGATIVE ? 0 : kind() == TEXT ? 1 : 2);
        if (kind() <= NEGATIVE)
            writeBigEndian(out, (kind() == NEGATIVE ? ~number : number) ^ Long.MIN_VALUE, 8);
        else out.writeBytes(kind() == TEXT ? content() : encodeStored(false));
        return out.toByteArray();
    }

    private byte[] content() {
        if ((data[start] & 31) != INDEFINITE) return Arrays.copyOfRange(data, end - (int) number, end);
        var out = new ByteArrayOutputStream();
        for (var part : parts) out.writeBytes(part.content());
        return out.toByteArray();
    }

    /**
     * Encodes the item as the service stores it: definite lengths, the shortest numbers, and Python's dates.
     */
    private byte[] encodeStored(boolean sortsKeys) {
        var out = new ByteArrayOutputStream();
        int first = data[start] & 0xff;
        if (kind() == BYTES || kind() == TEXT) {
            writeString(out, kind(), content());
        } else if (kind() == TAG && number == DATE_TAG) {
            out.write(first);
            String date = new String(parts.get(0).content(), UTF_8);
            writeString(out, TEXT, date.replaceFirst("(\\.\\d+)", "$100000")
                .replaceFirst("(\\.\\d{6})\\d+", "$1")
                .getBytes(UTF_8));
        } else if (first == SINGLE || first == DOUBLE) {
            writeFloat(out,
                first == SINGLE ? Float.intBitsToFloat((int) number) : Double.longBitsToDouble(number));
        } else if (kind() == SIMPLE) {
            out.write(data, start, end - start);
        } else {
            writeHead(out, kind(),
                kind() == LIST ? parts.size() : kind() == DICT ? parts.size() / 2 : number);
            var ordered = sortsKeys && kind() == DICT ? sorted() : parts;
            for (var part : ordered) out.writeBytes(part.encodeStored(sortsKeys));
        }
        return out.toByteArray();
    }

    private static void writeFloat(ByteArrayOutputStream out, double real) {
        int exponent = Math.max(Math.getExponent(real), -14);
        double digits = Math.scalb(Math.abs(real), 10 - exponent);
        long sign = Double.doubleToLongBits(real) >>> 63 << 15;
        if (!Double.isFinite(real)) {
            out.write(HALF);
            writeBigEndian(out, sign | (Double.isNaN(real) ? 0x7e00 : 0x7c00), 2);
        } else if (exponent <= 15 && digits == Math.rint(digits)) {
            out.write(HALF);
            writeBigEndian(out, sign | (exponent + 14 << 10) + (int) digits, 2);
        } else if ((float) real == real) {
            out.write(SINGLE);
            writeBigEndian(out, Float.floatToIntBits((float) real), 4);
        } else {
            out.write(DOUBLE);
            writeBigEndian(out, Double.doubleToLongBits(real), 8);
        }
    }

    private static void writeString(ByteArrayOutputStream out, int kind, byte[] content) {
        writeHead(out, kind, content.length);
        out.writeBytes(content);
    }

    private static void writeHead(ByteArrayOutputStream out, int kind, long number) {
        int size = number >>> 32 != 0 ? 8 : number > 0xffff ? 4 : number > 0xff ? 2 : number >= 24 ? 1 : 0;
        out.write(kind << 5 | (size == 0 ? (int) number : 24 + Integer.numberOfTrailingZeros(size)));
        writeBigEndian(out, number, size);
    }

    private static void writeBigEndian(ByteArrayOutputStream out, long number, int size) {
        for (int bit = 8 * size - 8; bit >= 0; bit -= 8) out.write((int) (number >> bit));
    }
}
