package values

// Carries the stored fields that a type lacks over to an updated value. A newer program may have added them.

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
)

// KeepUnknown returns updated with the fields of stored that the type does not read. It fails if such a field
// is in a list or set that has changed, since nothing says which element it now belongs to. The type must be
// able to read stored.
func KeepUnknown(t reflect.Type, stored, updated []byte) ([]byte, error) {
	return shapeOf(t).keepUnknown(stored, updated)
}

// MayLackFields reports whether the type is a struct with fields to read, or contains one.
func MayLackFields(t reflect.Type) bool {
	s := shapeOf(t)
	for range encodeStepsMax { // A slice or map may contain its own type.
		if s.isSet {
			s = s.key
		} else if s.elem != nil {
			s = s.elem
		}
	}
	return s.typ.Kind() == reflect.Struct && s.typ != timeType
}

func (s *shape) keepUnknown(stored, updated []byte) (_ []byte, err error) {
	s = s.behindPointers()
	unknown := s.findUnknown(stored)
	if unknown == nil || isNull(updated) {
		return updated, nil
	} else if majorOf(stored) != cborDict || majorOf(updated) != cborDict {
		if bytes.Equal(s.normalize(stored), s.normalize(updated)) {
			return stored, nil
		} else if updated[0] == cborList { // No element is left that could lose a field.
			return updated, nil
		}
		name, _ := textOf(unknown)
		return nil, fmt.Errorf("the list or set has changed, and would lose the stored field %.50q, which "+
			"this program lacks: add it to the struct, or replace the whole value with Put or Set", name)
	}
	entries, places := entriesOf(updated), map[string]int{}
	for i, e := range entries {
		places[s.nameOf(e.key)] = i
	}
	for _, old := range s.classify(stored) {
		name := s.nameOf(old.key)
		i, isWritten := places[name]
		if old.isUnknown && !isWritten {
			entries = append(entries, old.entry)
		} else if old.shape != nil && old.shape.findUnknown(old.value) != nil {
			if !isWritten && s.key == nil && old.shape.typ.Kind() == reflect.Struct {
				// The struct is still there, but omitzero or omitempty has left it out.
				i, isWritten = len(entries), true
				entries = append(entries, entry{old.key, []byte{cborDict}})
			}
			if !isWritten {
				continue
			}
			if entries[i].value, err = old.shape.keepUnknown(old.value, entries[i].value); err != nil {
				return nil, prependPath(err, "[%q]", name)
			}
		}
	}
	return dictOf(entries), nil
}

// findUnknown returns the key of a field, at any depth of the item, that the type does not read, or nil.
func (s *shape) findUnknown(item []byte) (key []byte) {
	switch s = s.behindPointers(); majorOf(item) {
	case cborDict:
		for _, e := range s.classify(item) {
			if e.isUnknown {
				return e.key
			} else if e.shape == nil {
				continue
			} else if key = e.shape.findUnknown(e.value); key != nil {
				return key
			}
		}
	case cborList:
		count, rest := contentsOf(item)
		for i := 0; i < count && key == nil; i++ {
			element := s.elem
			if s.isSet {
				element = s.key
			} else if s.toArray && i < len(s.fields) {
				element = s.fields[i].shape
			}
			if item, rest = cutItem(rest); element != nil {
				key = element.findUnknown(item)
			}
		}
	}
	return key
}

// storedEntry is an entry of a dict, with what a type makes of it.
type storedEntry struct {
	entry
	shape     *shape // Nil unless a map's element or a struct's field reads the value.
	isUnknown bool
}

// misfit is a list that no unmarshaler reads as if it were the stored value.
var misfit = []byte("\x82\xf5\x66misfit")

func (s *shape) classify(dict []byte) (all []storedEntry) {
	if kind := s.typ.Kind(); kind != reflect.Map && kind != reflect.Struct {
		return nil
	}
	var normal []byte
	written := map[string]bool{}
	if s.key == nil && s.reads|s.writes != 0 { // A marshaler may use other names, or add derived fields.
		normal = s.normalize(dict)
		for _, key := range keysOf(normal) {
			written[key] = true
		}
	}
	entries := entriesOf(dict)
	for i, e := range entries {
		one := storedEntry{entry: e, shape: s.elem}
		if field := s.fieldFor(e.key, i); field >= 0 {
			one.shape = s.fields[field].shape
		} else if s.key == nil && !written[s.nameOf(e.key)] {
			if one.isUnknown = true; s.reads != 0 { // Only a trial shows which keys an unmarshaler reads.
				trial := slices.Clone(entries)
				trial[i].value = misfit
				one.isUnknown = bytes.Equal(s.normalize(dictOf(trial)), normal)
			}
		}
		all = append(all, one)
	}
	return all
}

// nameOf returns the text that the type writes for a dict's key, which it may read in several spellings.
func (s *shape) nameOf(key []byte) string {
	if s.key != nil {
		if decoded := reflect.New(s.key.typ).Elem(); decodeKey(key, decoded, s.key) == nil {
			if name, err := (encodeState{}).keyText(decoded, s.key); err == nil {
				return name
			}
		}
	} else if i := s.fieldFor(key, 0); i >= 0 {
		return s.fields[i].name
	}
	text, _ := textOf(key)
	return string(text)
}

// normalize returns what the type writes after it has read the item, or undefined if either step fails.
func (s *shape) normalize(item []byte) []byte {
	if v := reflect.New(s.typ).Elem(); decodeValue(item, v, s) == nil {
		if item, err := (encodeState{}).appendValue(nil, v, s); err == nil {
			return item
		}
	}
	return []byte{cborUndefined}
}

func (s *shape) behindPointers() *shape {
	for s.typ.Kind() == reflect.Pointer {
		s = s.elem
	}
	return s
}
