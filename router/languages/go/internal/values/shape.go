package values

// What encoding and decoding need to know about a type. Each type is analysed once.

import (
	"cmp"
	"encoding/json"
	"math/big"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"
)

var (
	timeType, durationType      = reflect.TypeFor[time.Time](), reflect.TypeFor[time.Duration]()
	rawType, bytesType          = reflect.TypeFor[cbor.RawMessage](), reflect.TypeFor[cbor.ByteString]()
	bigIntType, bigFloatType    = reflect.TypeFor[big.Int](), reflect.TypeFor[big.Float]()
	rawJSONType, jsonNumberType = reflect.TypeFor[json.RawMessage](), reflect.TypeFor[json.Number]()
	urlType, userinfoType       = reflect.TypeFor[url.URL](), reflect.TypeFor[url.Userinfo]()
	cborTagType                 = reflect.TypeFor[cbor.Tag]()
)

// shape describes how values of one Go type are encoded and decoded.
type shape struct {
	typ           reflect.Type
	writes, reads formats // The type's own marshalers and unmarshalers.
	key, elem     *shape
	isSet         bool

	// The rest is for structs.
	fields  []structField // The fields that are stored.
	dropped []structField // The fields that are not stored, and so must be blank.
	byName  map[string]int
	toArray bool
	// Only a marshaler can see the contents. The earlier form of such a value is an empty dict.
	isOpaque bool
}

type structField struct {
	*shape
	name, path                    string // The stored name, and the field's path in Go.
	index                         []int
	isTagged, omitEmpty, omitZero bool
	// An embedded opaque type, such as time.Time. It is stored under its name.
	isWrapped bool
	loss      error // Why the field is dropped.
}

var shapes sync.Map

func shapeOf(t reflect.Type) *shape {
	if s, ok := shapes.Load(t); ok {
		return s.(*shape)
	}
	s, _ := shapes.LoadOrStore(t, analysis{}.shape(t))
	return s.(*shape)
}

// analysis holds the shapes that are being built, since a type may contain itself.
type analysis map[reflect.Type]*shape

func (a analysis) shape(t reflect.Type) *shape {
	if s := a[t]; s != nil {
		return s
	}
	s := &shape{typ: t}
	a[t] = s
	if t != timeType { // The methods of time.Time would give a plain string, not a tagged date.
		s.writes, s.reads = formatsOf(t)
	}
	switch t.Kind() {
	case reflect.Map:
		s.key, s.elem = a.shape(t.Key()), a.shape(t.Elem())
		s.isSet = t.Elem().Kind() == reflect.Struct && t.Elem().NumField() == 0 && s.elem.writes == 0
	case reflect.Pointer, reflect.Slice, reflect.Array:
		s.elem = a.shape(t.Elem())
	case reflect.Struct:
		blank, _ := t.FieldByName("_")
		s.toArray = slices.Contains(strings.Split(blank.Tag.Get("cbor"), ",")[1:], "toarray")
		s.fields, s.dropped = fieldsOf(t)
		s.isOpaque, s.byName = isOpaque(t, s.fields, s.dropped), map[string]int{}
		for i := range s.fields {
			f := &s.fields[i]
			f.shape, s.byName[f.name] = a.shape(t.FieldByIndex(f.index).Type), i
		}
	}
	return s
}

func isOpaque(t reflect.Type, fields, dropped []structField) bool {
	writes, _ := formatsOf(t)
	return writes != 0 && len(fields)+len(dropped) > 0 &&
		!slices.ContainsFunc(fields, func(f structField) bool { return !f.isWrapped })
}

// fieldsOf returns the stored and the dropped fields of a struct. It follows encoding/json: among fields with
// the same name, the outermost wins, then the tagged one, and otherwise none.
func fieldsOf(t reflect.Type) (fields, dropped []structField) {
	allFields := listFields([]reflect.Type{t})
	for i, f := range allFields {
		for other, rival := range allFields {
			if f.loss != nil || rival.loss != nil || other == i || rival.name != f.name {
				continue
			}
			depth := cmp.Compare(len(f.index), len(rival.index))
			if depth > 0 || depth == 0 && (rival.isTagged || !f.isTagged) {
				f.loss = errSameName
			}
		}
		if f.loss == nil {
			fields = append(fields, f)
		} else {
			dropped = append(dropped, f)
		}
	}
	return fields, dropped
}

// listFields returns the fields of the last type, with those of the structs that it embeds. The types before
// it are those that embed it.
func listFields(types []reflect.Type) (allFields []structField) {
	t := types[len(types)-1]
	for i := range t.NumField() {
		declared := t.Field(i)
		tag := tagOf(declared)
		options := strings.Split(tag, ",")
		f := structField{
			name: cmp.Or(options[0], declared.Name), path: declared.Name, index: []int{i},
			isTagged:  tag != "",
			omitEmpty: slices.Contains(options[1:], "omitempty"),
			omitZero:  slices.Contains(options[1:], "omitzero"),
		}
		inner := declared.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		isEmbedded := declared.Anonymous && inner.Kind() == reflect.Struct
		switch {
		case tag == "-" || !declared.IsExported() && isBookkeeping(t, declared):
			continue
		case t == userinfoType: // A URL that would change in its text form is stored by its fields.
		case !declared.IsExported() && !isEmbedded:
			f.loss = errUnexported
		case !isEmbedded || options[0] != "":
		case slices.Contains(types, inner):
			f.loss = errSameName
		default:
			var stored, dropped []structField
			parts := listFields(append(slices.Clip(types), inner))
			for _, part := range parts {
				if part.loss == nil {
					stored = append(stored, part)
				} else {
					dropped = append(dropped, part)
				}
			}
			if f.isWrapped = isOpaque(inner, stored, dropped); !f.isWrapped {
				for _, part := range parts {
					part.index, part.path = append([]int{i}, part.index...), f.path+"."+part.path
					allFields = append(allFields, part)
				}
				continue
			}
		}
		allFields = append(allFields, f)
	}
	return allFields
}

func tagOf(f reflect.StructField) string { return cmp.Or(f.Tag.Get("cbor"), f.Tag.Get("json")) }

// isBookkeeping reports whether a field of the struct is no part of its value.
func isBookkeeping(owner reflect.Type, f reflect.StructField) bool {
	isLock := func(t reflect.Type) bool {
		if t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		return t.PkgPath() == "sync" && t.Name() != "Map"
	}
	if f.Name == "state" || f.Name == "sizeCache" {
		if strings.HasPrefix(owner.Field(0).Type.PkgPath(), "google.golang.org/protobuf/") {
			return true
		}
	}
	return f.Name == "_" || isLock(owner) || isLock(f.Type)
}

// valueIn returns this field's value in the struct v. The result is invalid if the field is behind a nil
// embedded pointer.
func (f *structField) valueIn(v reflect.Value) reflect.Value {
	for _, i := range f.index {
		if v = reflect.Indirect(v); !v.IsValid() {
			break
		}
		v = fieldAt(v, i)
	}
	return v
}

// fieldAt returns a struct field that can be read and set, even if it is unexported.
func fieldAt(v reflect.Value, i int) reflect.Value {
	f := v.Field(i)
	if f.CanInterface() {
		return f
	}
	return reflect.NewAt(f.Type(), addressable(v).Field(i).Addr().UnsafePointer()).Elem()
}

// addressable returns the value or else a copy, so that methods with a pointer receiver can be called.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	clone := reflect.New(v.Type()).Elem()
	clone.Set(v)
	return clone
}
