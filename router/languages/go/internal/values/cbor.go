package values

// Reads and writes CBOR items (RFC 8949). The reading functions require well-formed data.

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"unicode/utf8"

	"github.com/x448/float16"
)

// The major types, and some whole items.
const (
	cborUint, cborNegative, cborBytes, cborText = 0x00, 0x20, 0x40, 0x60
	cborList, cborDict, cborTag                 = 0x80, 0xa0, 0xc0
	cborFalse, cborTrue, cborNull               = 0xf4, 0xf5, 0xf6
	cborUndefined, cborBreak                    = 0xf7, 0xff
)

func majorOf(item []byte) byte      { return item[0] & 0xe0 }
func isIndefinite(item []byte) bool { return item[0]&31 == 31 }
func isNull(item []byte) bool       { return item[0] == cborNull || item[0] == cborUndefined }
func isInteger(item []byte) bool    { return item[0] < cborBytes }
func isFloat(item []byte) bool      { return item[0] >= 0xf9 && item[0] <= 0xfb }

func appendHead(out []byte, major byte, n uint64) []byte {
	switch {
	case n < 24:
		return append(out, major|byte(n))
	case n <= math.MaxUint8:
		return append(out, major|24, byte(n))
	case n <= math.MaxUint16:
		return binary.BigEndian.AppendUint16(append(out, major|25), uint16(n))
	case n <= math.MaxUint32:
		return binary.BigEndian.AppendUint32(append(out, major|26), uint32(n))
	}
	return binary.BigEndian.AppendUint64(append(out, major|27), n)
}

func appendInteger(out []byte, n int64) []byte {
	if n < 0 {
		return appendHead(out, cborNegative, uint64(^n))
	}
	return appendHead(out, cborUint, uint64(n))
}

// appendFloat writes the shortest form, as the service does: the order of a set depends on it.
func appendFloat(out []byte, x float64) []byte {
	switch half := float16.Fromfloat32(float32(x)); {
	case math.IsNaN(x):
		return append(out, 0xf9, 0x7e, 0)
	case float64(half.Float32()) == x:
		return binary.BigEndian.AppendUint16(append(out, 0xf9), half.Bits())
	case float64(float32(x)) == x:
		return binary.BigEndian.AppendUint32(append(out, 0xfa), math.Float32bits(float32(x)))
	}
	return binary.BigEndian.AppendUint64(append(out, 0xfb), math.Float64bits(x))
}

func appendString[S string | []byte](out []byte, major byte, s S) []byte {
	return append(appendHead(out, major, uint64(len(s))), s...)
}

var errNoText = errors.New("the text is not UTF-8: store it as []byte")

func appendText(out []byte, text string) ([]byte, error) {
	if !utf8.ValidString(text) {
		return nil, errNoText
	}
	return appendString(out, cborText, text), nil
}

// cutHead returns the number in an item's head, and what follows the head.
func cutHead(data []byte) (n uint64, rest []byte) {
	if n = uint64(data[0] & 31); n < 24 || n == 31 {
		return n, data[1:]
	}
	end := 1 + 1<<(n-24)
	n = 0
	for _, b := range data[1:end] {
		n = n<<8 | uint64(b)
	}
	return n, data[end:]
}

// cutItem returns the first item, and what follows it.
func cutItem(data []byte) (item, rest []byte) {
	n, rest := cutHead(data)
	switch major := majorOf(data); {
	case isIndefinite(data):
		for rest[0] != cborBreak {
			_, rest = cutItem(rest)
		}
		rest = rest[1:]
	case major == cborBytes || major == cborText:
		rest = rest[n:]
	case major == cborTag:
		_, rest = cutItem(rest)
	case major == cborDict:
		n *= 2
		fallthrough
	case major == cborList:
		for range n {
			_, rest = cutItem(rest)
		}
	}
	end := len(data) - len(rest)
	return data[:end:end], rest
}

// contentsOf returns the number of a list's elements or a dict's entries, and their items.
func contentsOf(item []byte) (count int, items []byte) {
	n, items := cutHead(item)
	if !isIndefinite(item) {
		return int(n), items
	}
	for rest := items; rest[0] != cborBreak; count++ {
		_, rest = cutItem(rest)
	}
	if majorOf(item) == cborDict {
		count /= 2
	}
	return count, items
}

// entry has the items of a dict's key and value.
type entry struct{ key, value []byte }

func entriesOf(dict []byte) []entry {
	count, rest := contentsOf(dict)
	entries := make([]entry, count)
	for i := range entries {
		entries[i].key, rest = cutItem(rest)
		entries[i].value, rest = cutItem(rest)
	}
	return entries
}

func dictOf(entries []entry) []byte {
	out := appendHead(nil, cborDict, uint64(len(entries)))
	for _, e := range entries {
		out = append(append(out, e.key...), e.value...)
	}
	return out
}

// stringOf returns the bytes of a text or a byte string.
func stringOf(item []byte) (content []byte) {
	_, rest := cutHead(item)
	if !isIndefinite(item) {
		return rest
	}
	for rest[0] != cborBreak {
		item, rest = cutItem(rest)
		content = append(content, stringOf(item)...)
	}
	return content
}

// textOf returns a text, or the text of a date.
func textOf(item []byte) (text []byte, ok bool) {
	if item[0] == cborTag {
		item = item[1:]
	}
	if majorOf(item) != cborText {
		return nil, false
	}
	text = stringOf(item)
	return text, utf8.Valid(text)
}

func integerOf(item []byte) (n int64, ok bool) {
	bits, _ := cutHead(item)
	if n = int64(bits); majorOf(item) == cborNegative {
		n = ^n
	}
	return n, isInteger(item) && bits <= math.MaxInt64
}

func floatOf(item []byte) float64 {
	bits, _ := cutHead(item)
	switch item[0] {
	case 0xf9:
		return float64(float16.Frombits(uint16(bits)).Float32())
	case 0xfa:
		return float64(math.Float32frombits(uint32(bits)))
	}
	return math.Float64frombits(bits)
}

// compareInSet is Python's order of a stored set: integers, then texts, then all else by its bytes.
func compareInSet(a, b []byte) int {
	rank := func(item []byte) int {
		if isInteger(item) {
			return 0
		} else if majorOf(item) == cborText {
			return 1
		}
		return 2
	}
	switch order := cmp.Compare(rank(a), rank(b)); {
	case order != 0:
		return order
	case isInteger(a):
		x, _ := integerOf(a)
		y, _ := integerOf(b)
		return cmp.Compare(x, y)
	case majorOf(a) == cborText:
		return bytes.Compare(stringOf(a), stringOf(b))
	}
	return bytes.Compare(a, b)
}
