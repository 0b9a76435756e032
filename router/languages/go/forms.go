package quorate

import (
	"bytes"
	"context"
	"errors"
	"reflect"
	"regexp"
)

// The service compares values by their bytes. But one value of a Go type may be stored in many forms: another
// program may have left out a field, added one, or written a duration in another way. So a call that misses
// its value reads the candidates, and tries again with the bytes of one that decodes to the same value.
// A transaction cannot be tried twice, so it reads them first.

const (
	readerKey                 = 2    // The field number of the key in the request that reads the candidates.
	entryValue, entryRevision = 1, 2 // Field numbers of an [Entry], and of a [KVEntry].
)

// comparison says where a request has the values that it looks for.
type comparison struct {
	reader *method // The method that reads the candidates.
	// Field numbers. If within is not 0, it is a list, and key and value are fields of each of its members.
	within, key, value int
	updated            int // The field number of the value that replaces the one found; 0 if there is none.
	// If this field number is not 0, the call looks for a revision instead, and value replaces the one found.
	revision int
}

// hasOtherForms reports whether an equal value may be stored with other bytes. A program that reads values as
// any sees exactly what is stored: null differs from a zero value, and 1 differs from 1.0.
func hasOtherForms(value any, isAny bool) bool {
	switch typed := value.(type) {
	case nil, Raw:
		return false
	case []byte:
		return !isAny && len(typed) == 0
	case string: // Null is read as the zero value, and a date as its text.
		return !isAny && (typed == "" || date.MatchString(typed))
	case bool, int, int64:
		return !isAny && reflect.ValueOf(typed).IsZero()
	case float64, []any, map[string]any:
		return !isAny
	}
	if !isAny {
		return true
	}
	data, err := Marshal(value)
	return err == nil && !bytes.Equal(data, normalize(reflect.TypeOf(value), Raw{null}))
}

const null = 0xf6

var date = regexp.MustCompile(`^\d{4}-\d\d-\d\dT`)

// normalize decodes data as the given type and encodes it again, so that all forms of a value get the same
// bytes. It returns nil if the data does not fit the type.
func normalize(typ reflect.Type, data Raw) Raw {
	decoded := reflect.New(typ)
	if Unmarshal(data, decoded.Interface()) != nil {
		return nil
	} else if form, err := Marshal(decoded.Elem().Interface()); err == nil {
		return form
	}
	return nil
}

// withStoredForms returns a copy of the request in which each value that it looks for is replaced by a stored
// form of that value. A value that replaces it gets the stored fields that the program's type lacks. If tried
// is not nil, it skips the forms in tried, and adds the ones that it finds.
func (r *request) withStoredForms(ctx context.Context, tried map[string]bool) ([]byte, error) {
	var firstErr firstError
	replace := func(message []byte) []byte {
		numbers := r.method.compares
		expected := fieldOf(message, numbers.value)
		find := r.findStoredForm
		if numbers.revision != 0 {
			find = r.withUnknownFields
		}
		stored, err := find(ctx, fieldOf(message, numbers.key), expected, tried)
		if firstErr.fail(err); bytes.Equal(stored, expected) {
			return message
		}
		message = replaceFields(message, numbers.value, func([]byte) []byte { return stored })
		return replaceFields(message, numbers.updated, func(updated []byte) []byte {
			updated, err := keepUnknown(r.types[string(expected)], stored, updated)
			firstErr.fail(err)
			return updated
		})
	}
	var data []byte
	if r.method.compares.within == 0 {
		data = replace(r.data)
	} else {
		data = replaceFields(r.data, r.method.compares.within, replace)
	}
	return data, firstErr.err
}

// findStoredForm reads the candidates, and returns the first untried one that decodes to the same value as
// expected but has other bytes. It returns expected if there is none.
func (r *request) findStoredForm(ctx context.Context, key, expected Raw, tried map[string]bool) (Raw, error) {
	typ := r.types[string(expected)]
	if typ == nil {
		return expected, nil
	}
	wanted := normalize(typ, expected)
	if wanted == nil {
		return expected, nil
	}
	for stored, err := range r.candidates(key).list(ctx) {
		if err != nil {
			return expected, readFailure(err)
		} else if tried[string(stored)] || bytes.Equal(stored, expected) {
			continue
		}
		if bytes.Equal(normalize(typ, stored), wanted) {
			if tried != nil {
				tried[string(stored)] = true
			}
			return stored, nil
		}
	}
	return expected, nil
}

// withUnknownFields returns the value that replaces a revision, with the fields of that revision that the
// value's type lacks.
func (r *request) withUnknownFields(ctx context.Context, key, value Raw, _ map[string]bool) (Raw, error) {
	typ, revision := r.types[string(value)], numberOf(r.data, r.method.compares.revision)
	if revision == 0 || typ == nil {
		return value, nil
	}
	entry, err := r.candidates(key).run(ctx)
	if err != nil {
		return value, readFailure(err)
	}
	stored := fieldOf(entry, entryValue)
	if numberOf(entry, entryRevision) != revision || normalize(typ, stored) == nil {
		return value, nil // The call will change nothing, or it repairs a value of another type.
	}
	return keepUnknown(typ, stored, value)
}

func (r *request) candidates(key Raw) *Step[[]byte] {
	target := &handle{link: r.link, target: fieldOf(r.data, firstField)}
	s := newStep(target, r.method.compares.reader, []Option{Linearizable()}, getBytes)
	if key != nil {
		putBytes(&s.writer, readerKey, key)
	}
	return s
}

func readFailure(err error) error {
	if e, ok := errors.AsType[*Error](err); ok && e.Kind == ErrSessionLost {
		return failure(e.Kind, RetrySafe, e.Message, nil) // Only the read was cut off.
	}
	return err
}

// compare makes a call that looks for a value, and also tries the other stored forms of that value.
func (s *Step[T]) compare(ctx context.Context) (err error) {
	data, tried := s.data, map[string]bool{}
	if s.method.compares.within != 0 || s.method.compares.revision != 0 {
		if data, err = s.withStoredForms(ctx, nil); err != nil {
			return err
		}
		return s.call(ctx, data)
	}
	for triedCount := -1; err == nil && triedCount < len(tried); data, err = s.withStoredForms(ctx, tried) {
		// Protobuf omits a false result, so found means true.
		if triedCount, err = len(tried), s.call(ctx, data); err != nil || s.found {
			return err
		}
	}
	return err
}

// encodeAsStep returns the encoded request for use in a transaction, with its values in their stored forms.
// It skips the search for stored forms if that needs a listing, which may be long.
func (r *request) encodeAsStep(ctx context.Context) ([]byte, error) {
	if r.err != nil || len(r.types) == 0 || r.method.compares.reader.lists {
		return r.data, r.err
	}
	return r.withStoredForms(ctx, nil)
}

// replaceFields returns a message in which change has replaced the bytes of each field n.
func replaceFields(message []byte, n int, change func([]byte) []byte) []byte {
	var w writer
	for f := new(reader).read(message); f.next(); message = f.rest {
		if f.number == n {
			putBytes(&w, n, change(f.data))
		} else {
			w.data = append(w.data, message[:len(message)-len(f.rest)]...)
		}
	}
	return w.data
}

// fieldOf returns the bytes of the field n, or nil.
func fieldOf(message []byte, n int) []byte { return findField(message, n).data }

// numberOf returns the number in the field n, or 0.
func numberOf(message []byte, n int) uint64 { return findField(message, n).bits }

func findField(message []byte, n int) field {
	for f := new(reader).read(message); f.next(); {
		if f.number == n {
			return f
		}
	}
	return field{}
}
