package values

// Encodes values by their kinds. marshalers.go has the types with methods of their own.

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// encodeStepsMax limits the nesting depth, which stops a cyclic value. Pointers count as levels too. The
// limit is far beyond the depth that the service accepts.
const encodeStepsMax = 200

var (
	errUnexported = errors.New("the field is unexported, and would be lost: export it, " +
		"tag it `json:\"-\"`, or give its struct a marshaler and an unmarshaler")
	errSameName = errors.New("another field has the same name, so this one would be lost: rename it by a tag")
	errSameKey  = errors.New("two keys would be stored as the same: remove one, or use another type of key")
	errCycle    = errors.New("the value contains itself or is far too deep: tag the field that leads back " +
		"`json:\"-\"`")
)

type encodeState struct {
	earlier bool // Use the earlier forms: see Encode.
	steps   int
}

func (e encodeState) appendAny(out []byte, v reflect.Value) ([]byte, error) {
	if !v.IsValid() {
		return append(out, cborNull), nil
	}
	return e.appendValue(out, v, shapeOf(v.Type()))
}

func (e encodeState) appendValue(out []byte, v reflect.Value, s *shape) ([]byte, error) {
	if e.steps++; e.steps > encodeStepsMax {
		return nil, errCycle
	}
	if s.reads&viaCBOR != 0 {
		e.earlier = true // UnmarshalCBOR gets the raw bytes, and knows only the earlier forms.
	}
	if s.writes == 0 {
		return e.appendByKind(out, v, s)
	}
	item, err := e.encodeByMarshaler(addressable(v), s)
	return append(out, item...), err
}

func (e encodeState) appendByKind(out []byte, v reflect.Value, s *shape) ([]byte, error) {
	switch v.Kind() {
	case reflect.Bool:
		if v.Bool() {
			return append(out, cborTrue), nil
		}
		return append(out, cborFalse), nil
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		if s.typ == durationType && !e.earlier {
			return appendText(out, formatDuration(time.Duration(v.Int())))
		}
		return appendInteger(out, v.Int()), nil
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		if v.Uint() > math.MaxInt64 {
			return nil, fmt.Errorf("%d does not fit int64: store it as a string or a big.Int", v.Uint())
		}
		return appendHead(out, cborUint, v.Uint()), nil
	case reflect.Float32, reflect.Float64:
		return appendFloat(out, v.Float()), nil
	case reflect.String:
		return appendText(out, v.String())
	case reflect.Pointer:
		return e.appendPointer(out, v, s)
	case reflect.Interface:
		if !v.IsNil() && s.typ.NumMethod() > 0 && !e.earlier {
			return nil, fmt.Errorf("a reader cannot know which type to make for the interface %v: "+
				"use a concrete type or any, or a string for an error", s.typ)
		}
		// Otherwise the json.Number would be stored, and read back, as a string.
		if !v.IsNil() && v.Elem().Type() == jsonNumberType && !e.earlier {
			item, err := fromJSON([]byte(v.Elem().String()), 0)
			return append(out, item...), err
		}
		return e.appendAny(out, v.Elem())
	case reflect.Slice, reflect.Array:
		return e.appendList(out, v, s)
	case reflect.Map:
		if s.isSet && !(e.earlier && e.hasTextKeys(v, s)) {
			return e.appendSet(out, v, s)
		}
		return e.appendDict(out, v, s)
	case reflect.Struct:
		switch s.typ {
		case timeType:
			moment, _ := reflect.TypeAssert[time.Time](v)
			return appendDate(out, moment)
		case cborTagType:
			item, err := encoder.Marshal(v.Interface())
			return append(out, item...), err
		}
		return e.appendStruct(out, v, s)
	}
	return nil, fmt.Errorf("%v has no stored form: convert it, or tag its field `json:\"-\"`", s.typ)
}

// appendDate writes a time in the normalized form that the service stores.
func appendDate(out []byte, t time.Time) ([]byte, error) {
	layout := time.RFC3339
	if t = t.Truncate(time.Microsecond); t.IsZero() {
		return append(out, cborNull), nil
	} else if _, offset := t.Zone(); offset%60 != 0 {
		return nil, fmt.Errorf("the zone of %v is not of whole minutes: convert it with UTC()", t)
	} else if max(offset, -offset) >= 24*60*60 {
		return nil, fmt.Errorf("the zone of %v is a day or more from UTC: convert it with UTC()", t)
	} else if t.Year() < 1 || t.Year() > 9999 {
		return nil, fmt.Errorf("the year %d is not from 1 to 9999: store the time as a number", t.Year())
	} else if t.Nanosecond() != 0 {
		layout = "2006-01-02T15:04:05.000000Z07:00"
	}
	return appendString(append(out, cborTag), cborText, t.AppendFormat(make([]byte, 0, 32), layout)), nil
}

func (e encodeState) appendPointer(out []byte, v reflect.Value, s *shape) ([]byte, error) {
	if v.IsNil() {
		return append(out, cborNull), nil
	}
	extended, err := e.appendValue(out, v.Elem(), s.elem)
	switch { // Null would come back as a nil pointer.
	case err != nil || !isNull(extended[len(out):]):
	case s.elem.typ == timeType:
		return appendText(append(out, cborTag), time.Time{}.Format(time.RFC3339))
	case s.elem.writes != 0:
		e.earlier = true
		return e.appendValue(out, v.Elem(), s.elem)
	}
	return extended, err
}

func (e encodeState) appendList(out []byte, v reflect.Value, s *shape) (_ []byte, err error) {
	if s.elem.typ.Kind() == reflect.Uint8 && (e.earlier || s.elem.writes&(viaJSON|viaText) == 0) {
		if v.Kind() == reflect.Array {
			v = addressable(v)
		}
		return appendString(out, cborBytes, v.Bytes()), nil
	}
	out = appendHead(out, cborList, uint64(v.Len()))
	for i := range v.Len() {
		if out, err = e.appendValue(out, v.Index(i), s.elem); err != nil {
			return nil, prependPath(err, "[%d]", i)
		}
	}
	return out, nil
}

// hasTextKeys reports whether all keys of a map encode as text. Only such maps have an earlier form.
func (e encodeState) hasTextKeys(v reflect.Value, s *shape) bool {
	for key := range v.Seq() {
		if item, err := e.appendValue(nil, key, s.key); err != nil || majorOf(item) != cborText {
			return false
		}
	}
	return true
}

func (e encodeState) appendSet(out []byte, v reflect.Value, s *shape) ([]byte, error) {
	e.earlier = false
	items := make([][]byte, 0, v.Len())
	for key := range v.Seq() {
		item, err := e.appendValue(nil, key, s.key)
		if err != nil {
			return nil, prependPath(err, "[%s]", "an element")
		}
		if key.Kind() == reflect.Interface && (majorOf(item) == cborList || majorOf(item) == cborDict) {
			return nil, fmt.Errorf("%v would come back as a slice or map, which no set can hold: "+
				"give the set a concrete type", key.Elem().Type())
		}
		items = append(items, item)
	}
	slices.SortFunc(items, compareInSet)
	out = appendHead(out, cborList, uint64(len(items)))
	for i, item := range items {
		if i > 0 && bytes.Equal(item, items[i-1]) {
			return nil, errSameKey
		}
		out = append(out, item...)
	}
	return out, nil
}

func (e encodeState) appendDict(out []byte, v reflect.Value, s *shape) (_ []byte, err error) {
	type entry struct {
		name       string
		start, end int
	}
	out = appendHead(out, cborDict, uint64(v.Len()))
	entriesStart, entries := len(out), make([]entry, 0, v.Len())
	key, elem := reflect.New(s.key.typ).Elem(), reflect.New(s.elem.typ).Elem()
	for iterator := v.MapRange(); iterator.Next(); {
		key.SetIterKey(iterator)
		elem.SetIterValue(iterator)
		encoded := entry{start: len(out)}
		if encoded.name, err = e.keyText(key, s.key); err == nil {
			out, err = appendText(out, encoded.name)
		}
		if err != nil {
			return nil, prependPath(err, "[%s]", "a key")
		}
		if out, err = e.appendValue(out, elem, s.elem); err != nil {
			return nil, prependPath(err, "[%q]", encoded.name)
		}
		encoded.end = len(out)
		entries = append(entries, encoded)
	}
	slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.name, b.name) })
	unsorted := bytes.Clone(out[entriesStart:])
	out = out[:entriesStart]
	for i, encoded := range entries {
		if i > 0 && encoded.name == entries[i-1].name {
			return nil, prependPath(errSameKey, "[%q]", encoded.name)
		}
		out = append(out, unsorted[encoded.start-entriesStart:encoded.end-entriesStart]...)
	}
	return out, nil
}

// keyText returns the text for a map's key, which is addressable.
func (e encodeState) keyText(key reflect.Value, s *shape) (string, error) {
	switch hasMethods := s.writes|s.reads != 0; {
	case key.Kind() == reflect.String && (s.writes|s.reads)&viaCBOR == 0:
		return key.String(), nil
	case key.CanInt() && !hasMethods && s.typ != durationType:
		return strconv.FormatInt(key.Int(), 10), nil
	case key.CanUint() && !hasMethods:
		return strconv.FormatUint(key.Uint(), 10), nil
	}
	e.earlier = key.Kind() == reflect.Interface
	item, err := e.appendValue(nil, key, s)
	if err == nil && majorOf(item) == cborText && (e.earlier || s.writes&viaCBOR != 0) {
		return string(stringOf(item)), nil
	}
	// MarshalText comes first, as in encoding/json. If it fails, the other form may work.
	var viaMethod []byte
	if s.writes&viaText != 0 || s.typ == timeType {
		viaMethod, _ = writeVia(viaText, key)
	}
	for _, item := range [][]byte{viaMethod, item} {
		if len(item) == 0 {
			continue
		}
		text, ok := textOf(item)
		if n, isInteger := integerOf(item); isInteger {
			text, ok = strconv.AppendInt(nil, n, 10), true
		}
		decoded := reflect.New(s.typ).Elem()
		if ok && decodeKey(appendString(nil, cborText, text), decoded, s) == nil && isAlike(key, decoded) {
			return string(text), nil
		}
	}
	return "", cmp.Or(err, fmt.Errorf("a key of type %v would not come back from a text: use a string, "+
		"an integer, or a type with MarshalText and UnmarshalText", s.typ))
}

func (e encodeState) appendStruct(out []byte, v reflect.Value, s *shape) (_ []byte, err error) {
	if len(s.dropped) > 0 {
		v = addressable(v)
	}
	if f := s.findLostField(v); f != nil {
		return nil, prependPath(f.loss, ".%s", f.path)
	}
	major, start, count := byte(cborDict), len(out), uint64(0)
	if s.toArray {
		major = cborList
	}
	out = append(out, 0) // Most heads have one byte.
	for i := range s.fields {
		f := &s.fields[i]
		part := f.valueIn(v)
		if !s.toArray {
			if !part.IsValid() || f.isOmitted(part) && (e.earlier || !s.isKeptForPointer(i, v)) {
				continue
			}
			out = appendString(out, cborText, f.name)
		}
		e := e
		if f.typ.Kind() == reflect.Interface && f.typ.NumMethod() > 0 && s.reads&s.writes&viaJSON != 0 {
			e.earlier = false // The fields cannot read this, and UnmarshalJSON would misread it.
		}
		if count++; !part.IsValid() {
			out = append(out, cborNull)
		} else if out, err = e.appendValue(out, part, f.shape); err != nil {
			return nil, prependPath(err, ".%s", f.path)
		}
	}
	return slices.Replace(out, start, start+1, appendHead(make([]byte, 0, 9), major, count)...), nil
}

// isKeptForPointer reports whether a field is the first behind an embedded pointer, all of whose fields would
// be omitted. It is then stored anyway, or the pointer would come back as nil.
func (s *shape) isKeptForPointer(i int, v reflect.Value) bool {
	owner := s.fields[i].index[:len(s.fields[i].index)-1]
	for len(owner) > 0 && s.typ.FieldByIndex(owner).Type.Kind() != reflect.Pointer {
		owner = owner[:len(owner)-1]
	}
	for other := 0; len(owner) > 0 && other < len(s.fields); other++ {
		f := &s.fields[other]
		if len(f.index) <= len(owner) || !slices.Equal(f.index[:len(owner)], owner) {
			continue
		}
		if part := f.valueIn(v); part.IsValid() && (other < i || !f.isOmitted(part)) {
			return false
		}
	}
	return len(owner) > 0
}

// findLostField returns a field that has contents and is not stored, or nil.
func (s *shape) findLostField(v reflect.Value) *structField {
	for i := range s.dropped {
		if part := s.dropped[i].valueIn(v); part.IsValid() && !isBlank(part) {
			return &s.dropped[i]
		}
	}
	return nil
}

func (f *structField) isOmitted(v reflect.Value) bool {
	return f.isWrapped && isBlank(v) || f.omitEmpty && f.isEmpty(v) || f.omitZero && f.isZero(v)
}

// isEmpty reports whether omitempty omits a value. It follows fxamacker/cbor, except that it omits nothing
// that has contents.
func (s *shape) isEmpty(v reflect.Value) bool {
	switch {
	case s.typ == timeType || s.typ == bigIntType || s.typ == cborTagType:
		return false
	case s.writes&viaCBOR != 0 && s.typ != rawType && s.typ != bytesType:
		return false
	case s.writes&viaBinary != 0:
		item, err := writeVia(viaBinary, addressable(v))
		return err == nil && len(item) == 1 && isBlank(v)
	}
	switch v.Kind() {
	case reflect.Array, reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Struct:
		return s.findLostField(v) == nil && !slices.ContainsFunc(s.fields, func(f structField) bool {
			part := f.valueIn(v)
			if f.isWrapped {
				return part.IsValid() && !isBlank(part)
			}
			return s.toArray || !f.omitEmpty || part.IsValid() && !f.isEmpty(part)
		})
	}
	return v.IsZero()
}

// isZero reports whether omitzero omits a value. It does not trust IsZero alone, which an embedded field may
// provide.
func (s *shape) isZero(v reflect.Value) bool {
	if s.toArray && s.writes&viaCBOR == 0 {
		return false
	}
	zeroer, ok := addressable(v).Addr().Interface().(interface{ IsZero() bool })
	if !ok {
		return v.IsZero()
	}
	isZero := false
	return callGuarded(func() error { isZero = zeroer.IsZero(); return nil }) == nil && isZero &&
		isAlike(v, reflect.Zero(s.typ))
}
