package values

// Converts between CBOR items and the JSON of a type's MarshalJSON and UnmarshalJSON. A number is stored as a
// string if neither int64 nor float64 keeps all its digits.

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

type jsonStyle uint8

const (
	jsonSorted  jsonStyle = 1 + iota // Sorts the outermost list or dict.
	jsonLiteral                      // Stores a number as a string if its spelling would change, as in 1.50.
)

func fromJSON(data []byte, style jsonStyle) ([]byte, error) {
	if !json.Valid(data) || !utf8.Valid(data) {
		return nil, errors.New("its result is not JSON")
	}
	if last := len(data) - 1; data[0] == '"' && data[last] == '"' && !bytes.ContainsRune(data, '\\') {
		return appendString(nil, cborText, data[1:last]), nil
	}
	tokens := json.NewDecoder(bytes.NewReader(data))
	tokens.UseNumber()
	return nextFromJSON(tokens, style)
}

// nextFromJSON converts the next JSON value to a CBOR item. The JSON must be valid.
func nextFromJSON(tokens *json.Decoder, style jsonStyle) ([]byte, error) {
	token := must(tokens.Token())
	switch scalar := token.(type) {
	case json.Number:
		return numberItem(string(scalar), style), nil
	case nil, bool, string:
		return encoder.Marshal(scalar)
	}
	major, inner := byte(cborList), style&jsonLiteral
	if token == json.Delim('{') {
		major = cborDict
	}
	var parts [][2][]byte // An element, or a key with its value.
	for names := map[string]bool{}; tokens.More(); {
		var part [2][]byte
		var err error
		if part[0], err = nextFromJSON(tokens, inner); major == cborDict {
			name := string(stringOf(part[0]))
			if names[name] {
				return nil, fmt.Errorf("it writes the key %q twice", name)
			}
			names[name] = true
			part[1], err = nextFromJSON(tokens, inner)
		}
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	must(tokens.Token())
	if style == jsonSorted {
		slices.SortFunc(parts, func(a, b [2][]byte) int { return compareInSet(a[0], b[0]) })
	}
	out := appendHead(nil, major, uint64(len(parts)))
	for _, part := range parts {
		out = append(append(out, part[0]...), part[1]...)
	}
	return out, nil
}

var jsonNumber = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$`)

func numberItem(literal string, style jsonStyle) []byte {
	if n, err := strconv.ParseInt(literal, 10, 64); err == nil && literal != "-0" {
		return appendInteger(nil, n)
	}
	digits := func(number string) string {
		mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
		return strings.Trim(strings.Replace(mantissa, ".", "", 1), "-0")
	}
	x, err := strconv.ParseFloat(literal, 64)
	spelled := formatFloat(x)
	if isLong := x != 0 && !strings.ContainsAny(literal, ".eE"); err != nil || isLong ||
		digits(spelled) != digits(literal) || style == jsonLiteral && spelled != literal {
		return appendString(nil, cborText, literal)
	}
	return appendFloat(nil, x)
}

// formatFloat formats a float. It always writes a point or an exponent, so that no unmarshaler mistakes it
// for an integer.
func formatFloat(x float64) string {
	if size := math.Abs(x); size != 0 && (size < 1e-6 || size >= 1e21) {
		return strconv.FormatFloat(x, 'e', -1, 64)
	} else if x == math.Trunc(x) {
		return strconv.FormatFloat(x, 'f', -1, 64) + ".0"
	}
	return strconv.FormatFloat(x, 'f', -1, 64)
}

// appendJSON appends a CBOR item as JSON. With bare, the strings that numberItem may have made become numbers
// again.
func appendJSON(out, item []byte, bare bool) (_ []byte, err error) {
	if text, ok := textOf(item); ok {
		if bare && jsonNumber.Match(text) && majorOf(numberItem(string(text), jsonLiteral)) == cborText {
			return append(out, text...), nil
		}
		return appendQuoted(out, text), nil
	}
	if n, ok := integerOf(item); ok {
		return strconv.AppendInt(out, n, 10), nil
	}
	switch major := majorOf(item); {
	case isNull(item):
		return append(out, "null"...), nil
	case item[0] == cborTrue || item[0] == cborFalse:
		return strconv.AppendBool(out, item[0] == cborTrue), nil
	case isFloat(item) && !math.IsNaN(floatOf(item)) && !math.IsInf(floatOf(item), 0):
		return append(out, formatFloat(floatOf(item))...), nil
	case major == cborBytes:
		return appendQuoted(out, base64.StdEncoding.AppendEncode(nil, stringOf(item))), nil
	case major == cborList || major == cborDict:
		count, rest := contentsOf(item)
		brackets := "[]"
		if major == cborDict {
			count, brackets = 2*count, "{}"
		}
		out = append(out, brackets[0])
		for i := range count {
			if major == cborDict && i%2 == 1 {
				out = append(out, ':')
			} else if i > 0 {
				out = append(out, ',')
			}
			item, rest = cutItem(rest)
			if out, err = appendJSON(out, item, bare && (major == cborList || i%2 == 1)); err != nil {
				return nil, err
			}
		}
		return append(out, brackets[1]), nil
	}
	return nil, fmt.Errorf("%s has no form in JSON: read it as any", describeItem(item))
}

// appendQuoted escapes as little as it can, since many unmarshalers just cut off the quotes.
func appendQuoted(out, text []byte) []byte {
	out = append(out, '"')
	for _, b := range text {
		if b == '"' || b == '\\' {
			out = append(out, '\\', b)
		} else if b < ' ' {
			out = fmt.Appendf(out, `\u%04x`, b)
		} else {
			out = append(out, b)
		}
	}
	return append(out, '"')
}
