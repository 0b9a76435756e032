package values

// Decodes values by their kinds. marshalers.go has the types with methods of their own.

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/fxamacker/cbor/v2"
)

// Decode decodes CBOR data into the value that the pointer to refers to.
func Decode(data []byte, to any) error {
	v := reflect.ValueOf(to)
	if _, isAny := to.(*any); isAny || v.Kind() != reflect.Pointer || v.IsNil() {
		return decoder.Unmarshal(data, to)
	}
	if err := decoder.Wellformed(data); err != nil {
		return err
	}
	return decodeValue(data, v.Elem(), shapeOf(v.Type().Elem()))
}

// decodeValue reads exactly one item into an addressable value.
func decodeValue(item []byte, v reflect.Value, s *shape) error {
	switch {
	case s.reads&viaCBOR != 0:
		return readVia(viaCBOR, item, v)
	case isNull(item):
		if kind := v.Kind(); s.elem != nil && kind != reflect.Array || kind == reflect.Interface {
			v.SetZero()
		}
		return nil
	case s.reads != 0 || s.writes != 0 && s.isOpaque:
		return decodeByUnmarshaler(item, v, s)
	}
	return decodeByKind(item, v, s)
}

func decodeByKind(item []byte, v reflect.Value, s *shape) error {
	switch major := majorOf(item); v.Kind() {
	case reflect.Bool:
		if item[0] == cborTrue || item[0] == cborFalse {
			v.SetBool(item[0] == cborTrue)
			return nil
		}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		if n, ok := integerOf(item); ok && !v.OverflowInt(n) {
			v.SetInt(n)
			return nil
		} else if s.typ == durationType && major == cborText {
			d, err := parseDuration(string(stringOf(item)))
			v.SetInt(int64(d))
			return err
		}
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		if n, _ := cutHead(item); major == cborUint && !v.OverflowUint(n) {
			v.SetUint(n)
			return nil
		}
	case reflect.Float32, reflect.Float64:
		if x, ok := fittingFloat(item, s.typ.Bits()); ok {
			v.SetFloat(x)
			return nil
		}
	case reflect.String:
		text, ok := textOf(item)
		if s.typ == jsonNumberType && (isInteger(item) || isFloat(item)) {
			number, err := appendJSON(nil, item, false)
			text, ok = number, err == nil
		}
		if ok {
			v.SetString(string(text))
			return nil
		}
	case reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(s.elem.typ))
		}
		return decodeValue(item, v.Elem(), s.elem)
	case reflect.Interface:
		if inner := v.Elem(); s.typ.NumMethod() > 0 && inner.Kind() == reflect.Pointer && !inner.IsNil() {
			return decodeValue(item, inner.Elem(), shapeOf(inner.Type().Elem()))
		}
		return decoder.Unmarshal(item, v.Addr().Interface())
	case reflect.Slice, reflect.Array:
		isBytes := major == cborBytes && s.elem.typ.Kind() == reflect.Uint8
		if isBytes || major == cborList && s.typ != rawJSONType {
			return decodeList(item, v, s)
		}
	case reflect.Map:
		if major == cborDict || major == cborList && s.isSet {
			return decodeMap(item, v, s)
		}
	case reflect.Struct:
		if s.typ == timeType && isBeyondSeconds(item) {
			return errors.New("the number is too large for seconds since 1970: read it as a number")
		} else if s.typ == timeType || s.typ == cborTagType {
			return decoder.Unmarshal(item, v.Addr().Interface())
		} else if major == cborDict && !s.toArray || major == cborList && s.toArray {
			return decodeRecord(item, v, s)
		}
	}
	return misfitError(item, s)
}

// isBeyondSeconds reports whether an item is a number that, read as seconds since 1970, is after the year
// 9999. A timestamp in milliseconds is such a number.
func isBeyondSeconds(item []byte) bool {
	n, isInteger := integerOf(item)
	return isInteger && n > lastSecond || isFloat(item) && floatOf(item) > lastSecond
}

const lastSecond = 253_402_300_799

func misfitError(item []byte, s *shape) error {
	return fmt.Errorf("%s does not fit %v: read it with another type, or as any", describeItem(item), s.typ)
}

// describeItem names an item's type for an error message. It omits the contents, which may be secret.
func describeItem(item []byte) string {
	if isFloat(item) {
		return "the float"
	}
	return "the " + [...]string{
		"integer", "negative integer", "byte string", "text", "list", "dict", "date or tag", "bool",
	}[item[0]>>5]
}

// fittingFloat reads a number, and reports whether it fits a float with that many bits. A float may be
// rounded to a float32, but an integer must stay exact.
func fittingFloat(item []byte, bits int) (x float64, ok bool) {
	if n, isInteger := integerOf(item); isInteger {
		if x = float64(n); bits == 32 {
			x = float64(float32(n))
		}
		return x, x < 1<<63 && int64(x) == n
	} else if !isFloat(item) {
		return 0, false
	}
	x = floatOf(item)
	return x, bits == 64 || math.IsInf(x, 0) || !math.IsInf(float64(float32(x)), 0)
}

func decodeList(item []byte, v reflect.Value, s *shape) error {
	var count int
	var rest []byte
	isBytes := majorOf(item) == cborBytes
	if isBytes {
		rest = stringOf(item)
		count = len(rest)
	} else {
		count, rest = contentsOf(item)
	}
	if s.typ == rawJSONType && count == 0 {
		v.SetZero() // encoding/json rejects an empty RawMessage that is not nil.
		return nil
	} else if v.Kind() == reflect.Slice {
		v.Set(reflect.MakeSlice(s.typ, count, count))
	} else if v.Len() != count {
		return fmt.Errorf("%d elements do not fit %v: read them as a slice", count, s.typ)
	}
	if isBytes {
		copy(v.Bytes(), rest)
		return nil
	}
	for i := range count {
		item, rest = cutItem(rest)
		if err := decodeValue(item, v.Index(i), s.elem); err != nil {
			return prependPath(err, "[%d]", i)
		}
	}
	return nil
}

// decodeMap reads a dict, or a set from a list.
func decodeMap(whole []byte, v reflect.Value, s *shape) error {
	count, rest := contentsOf(whole)
	if v.IsNil() {
		v.Set(reflect.MakeMapWithSize(s.typ, count))
	}
	isDict, wasEmpty, decodeKeyItem := majorOf(whole) == cborDict, v.Len() == 0, decodeValue
	if isDict {
		decodeKeyItem = decodeKey
	}
	key, elem := reflect.New(s.key.typ).Elem(), reflect.New(s.elem.typ).Elem()
	for range count {
		var keyItem, valueItem []byte
		keyItem, rest = cutItem(rest)
		key.SetZero()
		if err := decodeKeyItem(keyItem, key, s.key); err != nil {
			return prependPath(err, "[%s]", "a key")
		}
		if key.Kind() == reflect.Interface && majorOf(keyItem) == cborBytes {
			key.Set(reflect.ValueOf(cbor.ByteString(stringOf(keyItem))))
		}
		if key.Kind() != reflect.String && !key.Comparable() {
			return fmt.Errorf("%s cannot be a key of %v: read it as a slice", describeItem(keyItem), s.typ)
		}
		if isDict {
			valueItem, rest = cutItem(rest)
			elem.SetZero()
			if err := decodeValue(valueItem, elem, s.elem); err != nil {
				name, _ := textOf(keyItem)
				return prependPath(err, "[%q]", name)
			}
		}
		v.SetMapIndex(key, elem)
	}
	if isDict && wasEmpty && v.Len() < count {
		return errors.New("two keys would be read as the same: read them as strings")
	}
	return nil
}

// decodeKey reads the key of a dict, whose text may stand for an integer.
func decodeKey(item []byte, key reflect.Value, s *shape) error {
	if key.Kind() == reflect.String {
		return decodeValue(item, key, s)
	}
	var number []byte
	text, _ := textOf(item)
	if n, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		number = appendInteger(nil, n)
	} else if n, err := strconv.ParseUint(string(text), 10, 64); err == nil {
		number = appendHead(nil, cborUint, n)
	}
	if number != nil && s.reads == 0 && (key.CanInt() || key.CanUint()) {
		item, number = number, nil
	}
	err := decodeValue(item, key, s)
	if err != nil && number != nil && decodeValue(number, key, s) == nil {
		return nil
	}
	return err
}

func decodeRecord(whole []byte, v reflect.Value, s *shape) error {
	count, rest := contentsOf(whole)
	if s.toArray && count != len(s.fields) {
		return fmt.Errorf("%d elements do not fit the %d fields of %v", count, len(s.fields), s.typ)
	}
	isRead := make([]bool, len(s.fields))
	for i := range count {
		var name, item []byte
		if !s.toArray {
			name, rest = cutItem(rest)
			i = s.fieldFor(name, i)
		}
		item, rest = cutItem(rest)
		// A key that differs in letter case does not overwrite a field that was already read.
		if i < 0 || isRead[i] && !bytes.HasSuffix(name, []byte(s.fields[i].name)) {
			continue
		}
		f, part := &s.fields[i], v
		for _, step := range f.index {
			if part.Kind() == reflect.Pointer && part.IsNil() {
				part.Set(reflect.New(part.Type().Elem()))
			}
			part = fieldAt(reflect.Indirect(part), step)
		}
		if err := decodeValue(item, part, f.shape); err != nil {
			return prependPath(err, ".%s", f.path)
		}
		isRead[i] = true
	}
	return nil
}

// fieldFor returns the index of the struct field for a dict key, or -1. It tries the likely index first,
// since most keys come in the order of the fields.
func (s *shape) fieldFor(key []byte, likely int) int {
	var name []byte
	if n, ok := integerOf(key); ok { // The struct tag option keyasint writes integer keys.
		name = strconv.AppendInt(nil, n, 10)
	} else if majorOf(key) == cborText {
		name = stringOf(key)
	}
	if likely < len(s.fields) && s.fields[likely].name == string(name) {
		return likely
	} else if i, ok := s.byName[string(name)]; ok {
		return i
	}
	return slices.IndexFunc(s.fields, func(f structField) bool {
		return strings.EqualFold(f.name, string(name))
	})
}
