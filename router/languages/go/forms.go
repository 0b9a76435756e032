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

const readerKey = 2 // The field of the key in a reader's request.

// comparison says where a request has the values that it looks for.
type comparison struct {
	reader             *method // It returns the candidates.
	within, key, value int     // The last two are fields of each member of the list within, unless that is 0.
}

// hasForms reports whether an equal value may be stored with other bytes. A program that reads values as any
// sees what is stored: null is no zero for it, and 1 is not 1.0.
func hasForms(value any, isAny bool) bool {
	switch it := value.(type) {
	case nil, Raw:
		return false
	case []byte:
		return !isAny && len(it) == 0
	case string: // Null is read as the zero value, and a date as its text.
		return !isAny && (it == "" || date.MatchString(it))
	case bool, int, int64:
		return !isAny && reflect.ValueOf(it).IsZero()
	case float64, []any, map[string]any:
		return !isAny
	}
	if !isAny {
		return true
	}
	data, err := Marshal(value)
	return err == nil && !bytes.Equal(data, normal(reflect.TypeOf(value), Raw{null}))
}

const null = 0xf6

var date = regexp.MustCompile(`^\d{4}-\d\d-\d\dT`)

// normal returns the same bytes for all forms of a value, and nil for one of another type.
func normal(of reflect.Type, data Raw) Raw {
	it := reflect.New(of)
	if Unmarshal(data, it.Interface()) != nil {
		return nil
	} else if form, err := Marshal(it.Elem().Interface()); err == nil {
		return form
	}
	return nil
}

// inStoredForms returns the request with the values that it looks for as they are stored. It passes over
// the forms that were tried, unless that is nil, and adds those that it finds.
func (r *request) inStoredForms(ctx context.Context, tried map[string]bool) ([]byte, error) {
	var failed firstError
	replace := func(message []byte) []byte {
		return edit(message, r.method.compares.value, func(expected []byte) []byte {
			stored, err := r.storedForm(ctx, fieldOf(message, r.method.compares.key), expected, tried)
			failed.fail(err)
			return stored
		})
	}
	var data []byte
	if r.method.compares.within == 0 {
		data = replace(r.data)
	} else {
		data = edit(r.data, r.method.compares.within, replace)
	}
	return data, failed.err
}

// storedForm returns expected itself if there is no other form.
func (r *request) storedForm(ctx context.Context, key, expected Raw, tried map[string]bool) (Raw, error) {
	of := r.types[string(expected)]
	if of == nil {
		return expected, nil
	}
	wanted := normal(of, expected)
	if wanted == nil {
		return expected, nil
	}
	target := &handle{link: r.link, target: fieldOf(r.data, firstField)}
	candidates := newStep(target, r.method.compares.reader, []Option{Linearizable()}, getBytes)
	if key != nil {
		putBytes(&candidates.writer, readerKey, key)
	}
	for stored, err := range candidates.list(ctx) {
		if e, ok := errors.AsType[*Error](err); ok && e.Kind == ErrSessionLost {
			return expected, failure(e.Kind, RetrySafe, e.Message, nil) // Only the read was cut off.
		} else if err != nil {
			return expected, err
		} else if tried[string(stored)] || bytes.Equal(stored, expected) {
			continue
		}
		if bytes.Equal(normal(of, stored), wanted) {
			if tried != nil {
				tried[string(stored)] = true
			}
			return stored, nil
		}
	}
	return expected, nil
}

// compare makes a call that looks for a value.
func (s *Step[T]) compare(ctx context.Context) (err error) {
	data, tried := s.data, map[string]bool{}
	if s.method.compares.within != 0 {
		if data, err = s.inStoredForms(ctx, nil); err != nil {
			return err
		}
		return s.call(ctx, data)
	}
	for known := -1; err == nil && known < len(tried); data, err = s.inStoredForms(ctx, tried) {
		if known, err = len(tried), s.call(ctx, data); err != nil || s.found { // False is an absent field.
			return err
		}
	}
	return err
}

// asStep returns the request for a transaction. It reads no listing, which may be long.
func (r *request) asStep(ctx context.Context) ([]byte, error) {
	if r.err != nil || len(r.types) == 0 || r.method.compares.reader.lists {
		return r.data, r.err
	}
	return r.inStoredForms(ctx, nil)
}

// edit returns a message in which change has replaced the bytes of each field n.
func edit(message []byte, n int, change func([]byte) []byte) []byte {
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
func fieldOf(message []byte, n int) []byte {
	for f := new(reader).read(message); f.next(); {
		if f.number == n {
			return f.data
		}
	}
	return nil
}
