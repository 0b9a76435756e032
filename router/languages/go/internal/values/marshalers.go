package values

// Encodes and decodes types that have their own marshaler or unmarshaler.
//
// The earlier form of a type ignores MarshalJSON and MarshalText, and stores it by its kind. Those values
// must read as they did, so the kind wins where an item fits both. A marshaler may also leave something out.
// The encoder therefore reads its own item again, and tries the next form if that gives a different value.

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"slices"

	"github.com/fxamacker/cbor/v2"
)

// formats is a set of the ways to write or read a type.
type formats uint8

const (
	viaCBOR formats = 1 << iota
	viaJSON
	viaText
	viaBinary
	viaGob // Only for big.Float, whose text may stand for another number.
	viaKind
)

var marshalerNames = map[formats]string{
	viaCBOR: "CBOR", viaJSON: "JSON", viaText: "Text", viaBinary: "Binary", viaGob: "Text",
}

func formatIf[I any](t reflect.Type, format formats) formats {
	if reflect.PointerTo(t).Implements(reflect.TypeFor[I]()) {
		return format
	}
	return 0
}

func formatsOf(t reflect.Type) (writes, reads formats) {
	writes = formatIf[cbor.Marshaler](t, viaCBOR) | formatIf[json.Marshaler](t, viaJSON) |
		formatIf[encoding.TextMarshaler](t, viaText) | formatIf[encoding.BinaryMarshaler](t, viaBinary)
	reads = formatIf[cbor.Unmarshaler](t, viaCBOR) | formatIf[json.Unmarshaler](t, viaJSON) |
		formatIf[encoding.TextUnmarshaler](t, viaText) | formatIf[encoding.BinaryUnmarshaler](t, viaBinary)
	switch t {
	case bigFloatType:
		return writes | viaGob, reads | viaGob
	case rawJSONType:
		return 0, reads // It is stored as bytes, which preserves its spaces and escapes.
	}
	return writes, reads
}

// callGuarded calls one of the program's own methods, and turns a panic into an error. Many marshalers panic
// on a zero value.
func callGuarded(call func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	return call()
}

// writeVia calls a marshaler of an addressable value. It returns an item, or for viaJSON the JSON.
func writeVia(format formats, v reflect.Value) (data []byte, err error) {
	marshaler := v.Addr().Interface()
	err = callGuarded(func() (err error) {
		switch format {
		case viaCBOR:
			if data, err = marshaler.(cbor.Marshaler).MarshalCBOR(); err == nil {
				err = decoder.Wellformed(data)
			}
		case viaJSON:
			data, err = marshaler.(json.Marshaler).MarshalJSON()
		case viaText:
			if data, err = marshaler.(encoding.TextMarshaler).MarshalText(); err == nil {
				data, err = appendText(nil, string(data))
			}
		case viaBinary:
			data, err = marshaler.(encoding.BinaryMarshaler).MarshalBinary()
			data = appendString(nil, cborBytes, data)
		case viaGob:
			data, err = marshaler.(*big.Float).GobEncode()
			data = appendString(nil, cborBytes, data)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("Marshal%s of %v failed: %w", marshalerNames[format], v.Type(), err)
	}
	return data, nil
}

// readVia calls an unmarshaler of an addressable value.
func readVia(format formats, data []byte, v reflect.Value) error {
	unmarshaler := v.Addr().Interface()
	err := callGuarded(func() error {
		switch format {
		case viaCBOR:
			return unmarshaler.(cbor.Unmarshaler).UnmarshalCBOR(data)
		case viaJSON:
			return unmarshaler.(json.Unmarshaler).UnmarshalJSON(data)
		case viaText:
			return unmarshaler.(encoding.TextUnmarshaler).UnmarshalText(data)
		case viaBinary:
			return unmarshaler.(encoding.BinaryUnmarshaler).UnmarshalBinary(data)
		}
		return unmarshaler.(*big.Float).GobDecode(data)
	})
	if err != nil {
		return fmt.Errorf("Unmarshal%s of %v failed: %w", marshalerNames[format], v.Type(), err)
	}
	return nil
}

// encodeByMarshaler returns the item for an addressable value whose type has a marshaler.
func (e encodeState) encodeByMarshaler(v reflect.Value, s *shape) (item []byte, err error) {
	if s.writes&viaCBOR != 0 {
		return e.tryMarshaler(viaCBOR, v, s)
	}
	order := [...]formats{viaJSON, viaText, viaBinary, viaGob, viaKind}
	if e.earlier && s.isOpaque {
		order = [...]formats{viaBinary, viaJSON, viaText, viaGob, viaKind}
	} else if e.earlier {
		order = [...]formats{viaBinary, viaKind, viaJSON, viaText, viaGob}
	}
	var firstErr error
	for _, format := range order {
		if format == viaKind {
			item, err = e.appendByKind(nil, v, s)
			if err == nil && s.isOpaque && len(item) == 1 {
				continue // A reader would mistake the empty dict for a lost value.
			}
		} else if s.writes&format != 0 {
			item, err = e.tryMarshaler(format, v, s)
		} else {
			continue
		}
		if err == nil {
			return item, nil
		}
		firstErr = cmp.Or(firstErr, err)
	}
	if s.isOpaque && isBlank(v) {
		return []byte{cborNull}, nil
	}
	return nil, firstErr
}

// tryMarshaler encodes a value with one of its marshalers. Unless that marshaler is trusted, it fails if the
// item does not decode to the same value.
func (e encodeState) tryMarshaler(format formats, v reflect.Value, s *shape) ([]byte, error) {
	data, err := writeVia(format, v)
	if err != nil {
		return nil, err
	}
	embedded := findEmbeddedMarshaler(format, data, v)
	if embedded < 0 && e.trusts(format, s) {
		return data, nil
	}
	if embedded >= 0 && format != viaCBOR && !e.earlier && s.areOtherFieldsBlank(embedded, v) {
		// The other fields are blank only in this value. All values of the type should have one form.
		if item, err := e.appendByKind(nil, v, s); err == nil {
			return item, nil
		}
	}
	styles := []jsonStyle{0}
	if format == viaJSON {
		if styles = append(styles, jsonLiteral); isOnlyMap(s) {
			styles = append([]jsonStyle{jsonSorted}, styles...)
		}
	}
	for _, style := range styles {
		item := data
		if format == viaJSON {
			if item, err = fromJSON(data, style); err != nil {
				return nil, fmt.Errorf("MarshalJSON of %v failed: %w", s.typ, err)
			}
			if (v.CanInt() || v.CanUint() || v.CanFloat()) && (isInteger(item) || isFloat(item)) {
				// The number may have another unit, and no reader could tell.
				return e.appendByKind(nil, v, s)
			}
			if isNull(item) && s.elem != nil && v.Kind() != reflect.Array && v.Len() == 0 {
				// Null would come back as a nil map, which cannot be written to.
				return e.appendByKind(nil, v, s)
			}
		}
		decoded, c := reflect.New(s.typ).Elem(), new(comparison)
		if err = decodeValue(item, decoded, s); err != nil {
			continue
		}
		if c.isAlike(v, decoded) {
			// Encoding by kind keeps 1 and 1.0 apart, so prefer it unless the marshaler renames the fields.
			hasOwnNames := v.Kind() == reflect.Struct && format == viaJSON &&
				(majorOf(item) != cborDict || s.countKnownKeys(item) < len(keysOf(item)))
			if c.isRetyped && !e.earlier && !hasOwnNames {
				if exact, err := e.appendByKind(nil, v, s); err == nil {
					return exact, nil
				}
			}
			return item, nil
		}
		if format == viaBinary && len(s.fields) > 0 && s.findLostField(v) == nil &&
			c.hasAlikeFields(v, decoded, s) {
			return item, nil // The unmarshaler only filled unexported fields.
		}
	}
	name := marshalerNames[format]
	switch {
	case embedded >= 0:
		return nil, fmt.Errorf("%v has Marshal%s from its embedded field %s, which would lose the other "+
			"fields: give that field a name", s.typ, name, s.typ.Field(embedded).Name)
	case s.reads&format == 0:
		return nil, fmt.Errorf("%v would not come back from Marshal%s: give it Unmarshal%[2]s", s.typ, name)
	case err != nil:
		return nil, fmt.Errorf("%v cannot read what its Marshal%s writes: %w", s.typ, name, err)
	}
	return nil, fmt.Errorf("%v would come back from Marshal%s as another value: round it to what that "+
		"method keeps, tag the fields that may be lost `json:\"-\"`, or give it a method Equal", s.typ, name)
}

// trusts reports whether a marshaler needs no round-trip check. The earlier forms use these marshalers, and
// programs rely on that.
func (e encodeState) trusts(format formats, s *shape) bool {
	if format&(viaCBOR|viaBinary) == 0 {
		return false
	} else if e.earlier {
		// Keys must keep their bytes. Structs, maps and slices are more often values than keys.
		kind := s.typ.Kind()
		hasParts := kind == reflect.Struct && !s.isOpaque || kind == reflect.Map || kind == reflect.Slice
		return format == viaCBOR || s.reads&format == 0 || s.typ == urlType || !hasParts
	}
	// A struct without exported fields may have caches that no comparison understands, and its users cannot
	// add a method Equal.
	return s.reads&format != 0 && (format == viaCBOR || s.isOpaque && len(s.fields) == 0)
}

// findEmbeddedMarshaler returns the embedded field whose marshaler writes the same as the whole struct's, or
// -1. Go promotes such a method to the struct, although it knows none of the other fields.
func findEmbeddedMarshaler(format formats, data []byte, v reflect.Value) int {
	if v.Kind() != reflect.Struct || v.NumField() < 2 {
		return -1
	}
	for i := range v.NumField() {
		if !v.Type().Field(i).Anonymous {
			continue
		}
		if part := reflect.Indirect(fieldAt(v, i)); part.IsValid() {
			if part.Type() != timeType && shapeOf(part.Type()).writes&format == 0 {
				continue
			}
			if partData, err := writeVia(format, part); err == nil && bytes.Equal(partData, data) {
				return i
			}
		}
	}
	return -1
}

// areOtherFieldsBlank reports whether a struct stores fields beside an embedded one, and all of them are
// blank.
func (s *shape) areOtherFieldsBlank(embedded int, v reflect.Value) (found bool) {
	for _, f := range s.fields {
		if f.index[0] != embedded {
			if part := f.valueIn(v); part.IsValid() && !isBlank(part) {
				return false
			}
			found = true
		}
	}
	return found
}

// isOnlyMap reports whether a type is or wraps a map. Its marshaler may write in another order each time.
func isOnlyMap(s *shape) bool {
	t := s.typ
	if fields := slices.Concat(s.fields, s.dropped); len(fields) == 1 {
		t = t.FieldByIndex(fields[0].index).Type
	}
	return t.Kind() == reflect.Map
}

var errEmptied = errors.New("the dict is empty, since an earlier client dropped the contents: " +
	"write the value again, or delete it")

// decodeByUnmarshaler reads an item that is not null into a type with an unmarshaler.
func decodeByUnmarshaler(item []byte, v reflect.Value, s *shape) error {
	isBinary := majorOf(item) == cborBytes || majorOf(item) == cborText && s.typ == urlType
	if format := s.reads & (viaBinary | viaGob); format != 0 && isBinary {
		return readVia(format, bytes.Clone(stringOf(item)), v)
	}
	before := reflect.Zero(s.typ)
	if !v.IsZero() {
		before = reflect.ValueOf(v.Interface())
	}
	isRecord := v.Kind() == reflect.Struct && majorOf(item) == cborDict
	var err error
	if !s.isOpaque || isRecord && s.countKnownKeys(item) > 0 || s.toArray && len(s.fields) > 0 {
		err = decodeByKind(item, v, s)
		if err == nil && !(isRecord && s.prefersJSON(item, v)) || errors.Is(err, errEmptied) {
			return err
		}
	} else if isRecord {
		if count, _ := contentsOf(item); count == 0 && !s.writesEmptyDict() {
			return errEmptied
		}
	}
	var unmarshalErr error
	succeeds := func(format formats, data []byte) bool {
		v.Set(before)
		readErr := readVia(format, data, v)
		unmarshalErr = cmp.Or(unmarshalErr, readErr)
		return readErr == nil
	}
	var quoted []byte
	if s.reads&viaJSON != 0 && majorOf(item) != cborBytes {
		if quoted, unmarshalErr = appendJSON(nil, item, false); unmarshalErr == nil && succeeds(viaJSON, quoted) {
			return nil
		}
	}
	if text, ok := textOf(item); ok && s.reads&viaText != 0 && succeeds(viaText, bytes.Clone(text)) {
		return nil
	}
	if quoted != nil {
		if bare := must(appendJSON(nil, item, true)); !bytes.Equal(bare, quoted) && succeeds(viaJSON, bare) {
			return nil
		}
	}
	v.Set(before)
	return cmp.Or(unmarshalErr, err, misfitError(item, s))
}

// countKnownKeys returns how many keys of a dict are names of the struct's fields.
func (s *shape) countKnownKeys(dict []byte) (known int) {
	for _, key := range keysOf(dict) {
		if _, ok := s.byName[key]; ok {
			known++
		}
	}
	return known
}

func keysOf(dict []byte) (keys []string) {
	if majorOf(dict) != cborDict {
		return nil
	}
	for _, e := range entriesOf(dict) {
		text, _ := textOf(e.key)
		keys = append(keys, string(text))
	}
	return keys
}

// roundTripJSON decodes an item with UnmarshalJSON. It returns the value, and the item that MarshalJSON
// produces from that value.
func (s *shape) roundTripJSON(item []byte) (v reflect.Value, rewritten []byte, ok bool) {
	if s.reads&s.writes&viaJSON == 0 {
		return v, nil, false
	}
	for _, bare := range []bool{false, true} {
		v = reflect.New(s.typ).Elem()
		data, err := appendJSON(nil, item, bare)
		if err != nil || readVia(viaJSON, data, v) != nil {
			continue
		}
		if data, err = writeVia(viaJSON, v); err == nil {
			rewritten, err = fromJSON(data, 0)
		}
		return v, rewritten, err == nil
	}
	return v, nil, false
}

func (s *shape) writesEmptyDict() bool {
	_, rewritten, ok := s.roundTripJSON([]byte{cborDict})
	return ok && rewritten[0] == cborDict
}

// prefersJSON reports whether to decode a dict with UnmarshalJSON, although the struct's fields could read it
// and gave byFields. UnmarshalJSON wins if it knows more of the keys. It also wins if it gives the same
// exported fields, since it can then only add unexported ones.
func (s *shape) prefersJSON(dict []byte, byFields reflect.Value) bool {
	v, rewritten, ok := s.roundTripJSON(dict)
	if !ok {
		return false
	}
	written := map[string]bool{}
	for _, key := range keysOf(rewritten) {
		written[key] = true
	}
	known := slices.DeleteFunc(keysOf(dict), func(key string) bool { return !written[key] })
	c := new(comparison)
	return len(known) > s.countKnownKeys(dict) ||
		c.hasAlikeFields(v, byFields, s) && (!c.isRetyped || s.findLostField(v) != nil)
}
