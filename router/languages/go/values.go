package quorate

import (
	"bytes"
	"math"
	"reflect"
	"time"

	"github.com/fxamacker/cbor/v2"

	"quorate/internal/values"
)

// Forever is the duration that never ends.
const Forever time.Duration = math.MaxInt64

// Position is a point in the history of a primitive. It may be stored, and given to other programs.
type Position string

// Bytes is the type for keys that are bytes: []byte is not comparable. Other keys are strings or integers, so
// convert a UUID or a duration to one of these.
type Bytes = cbor.ByteString

// Raw is the type for values that stay in CBOR. It even accepts stored bytes that are not a valid value, and
// wraps them in tag 24.
type Raw = cbor.RawMessage

// Pair is a key with its value.
type Pair[K, V any] struct {
	Key   K
	Value V
}

// Linearizable makes a read see every write that completed before the read began. That is the default.
func Linearizable() Option { return WithRead(ReadLevel{Linearizable: new(true)}) }

// Sequential makes a read see at least what this client has written or read, in any session.
func Sequential() Option { return WithRead(ReadLevel{Sequential: new(true)}) }

// Causal makes a read see at least everything up to the position.
func Causal(position Position) Option { return WithRead(ReadLevel{Causal: &position}) }

// Stale lets the answer to a read be at most this old.
func Stale(age time.Duration) Option { return WithRead(ReadLevel{Stale: &age}) }

// Marshal encodes a value as all calls do. It fails with [ErrInvalidArgument] if a part of the value would be
// lost, such as an unexported field that is neither zero nor tagged `json:"-"`.
//
// A struct becomes a dict whose keys come from its cbor or json tags. Nil slices and maps become empty ones.
// A map to struct{} is a set, and becomes a sorted list. The keys of other maps become strings. Times keep
// microseconds, and a duration becomes an ISO 8601 string.
//
// A type's MarshalCBOR comes first. Otherwise Marshal tries MarshalJSON, MarshalText, MarshalBinary and the
// type's fields, and uses the first form that decodes to the same value again. It skips this check for
// MarshalCBOR, and for the MarshalBinary of a struct without exported fields. For a type with unexported
// contents, its Equal method decides whether the decoded value is the same.
//
// Some forms matter to programs in other languages:
//   - json.RawMessage and most url.URL values are bytes, and a big.Int beyond 64 bits is text.
//   - sql.NullString and similar types are dicts. Use a pointer instead.
//   - The zero time.Time, which is Python's datetime.min in UTC, is null. Other times keep their offset, but
//     not their region.
//   - The tag option string is ignored.
//   - With omitempty or omitzero, Python reads its own default in place of 0, false or an empty text. Leave
//     these options off shared fields.
//
// Marshal rejects a field of an interface type with methods, such as protobuf's oneof, a uint64 above
// math.MaxInt64, a map with bool or float keys, and a zone whose offset is not whole minutes below a day.
func Marshal(value any) (Raw, error) { return marshal(value, false) }

func marshal(value any, earlierForms bool) (Raw, error) {
	data, err := values.Encode(value, earlierForms)
	if err != nil {
		return nil, failure(ErrInvalidArgument, RetryNever, "the value cannot be stored", err)
	}
	return data, nil
}

// checkOneForm refuses a key or a multimap's value whose earlier form, in which it may be stored already, is
// not the form that all languages share. With either form, the call would miss the entries in the other.
func checkOneForm(value any, earlier Raw) error {
	switch value.(type) {
	case string, int, int64, Bytes, Raw:
		return nil
	}
	if shared, err := Marshal(value); err != nil || bytes.Equal(shared, earlier) {
		return err
	}
	return invalid("a key, a set's element or a multimap's value cannot be a %T, which other languages "+
		"encode differently: pass a string, an integer or Bytes, or for a value the Raw from Marshal. "+
		`To find stored entries, see "Convert Go's keys" in docs/use/languages.md`, value)
}

// keepUnknown returns updated with the fields of stored that the type lacks.
func keepUnknown(typ reflect.Type, stored, updated Raw) (Raw, error) {
	data, err := values.KeepUnknown(typ, stored, updated)
	if err != nil {
		return nil, failure(ErrInvalidArgument, RetryNever, "the value cannot be updated", err)
	}
	return data, nil
}

// Unmarshal decodes a value as all calls do. It fails with [ErrUnreadable], also if it would have to change
// an integer or truncate a list. A target of type any gets nil, bool, int64, float64, string, []byte,
// time.Time, []any or map[string]any, so a duration in it comes back as text.
//
// Null and a missing field become the zero value: use a pointer to distinguish them from a stored zero. A
// float32 is rounded. A time.Time reads a number as seconds since 1970.
//
// Data that fits a type's own number, text or exported fields is read without UnmarshalJSON and
// UnmarshalText, because earlier clients stored it that way. So a method that only changes a number's unit or
// a text's spelling misreads what other languages write. Put such a value in an unexported field.
func Unmarshal(data Raw, to any) error {
	var e *Error
	if _, raw := to.(*Raw); !raw && bytes.HasPrefix(data, []byte{0xd8, 24}) {
		e = failure(ErrUnreadable, RetryNever, "the stored bytes are no value", nil)
	} else if err := values.Decode(data, to); err != nil {
		e = failure(ErrUnreadable, RetryNever, "the value has another type", err)
	} else {
		return nil
	}
	e.Raw = bytes.Clone(data)
	return e
}
