package quorate

import (
	"bytes"
	"fmt"
	"math"
	"reflect"
	"time"

	"github.com/fxamacker/cbor/v2"
)

// Forever is the duration that never ends.
const Forever time.Duration = math.MaxInt64

// Position is a point in the history of a primitive. It may be stored, and given to other programs.
type Position string

// Bytes is the type for keys that are bytes: []byte is not comparable.
type Bytes = cbor.ByteString

// Raw is the type for values that stay in CBOR. It takes even stored bytes that are no value, as tag 24.
type Raw = cbor.RawMessage

// Pair is a key with its value.
type Pair[K, V any] struct {
	Key   K
	Value V
}

// Linearizable lets a read include every write that was complete before. That is the default.
func Linearizable() Option { return WithRead(ReadLevel{Linearizable: new(true)}) }

// Sequential lets a read include at least what this session has seen.
func Sequential() Option { return WithRead(ReadLevel{Sequential: new(true)}) }

// Causal lets a read include at least everything up to the position.
func Causal(position Position) Option { return WithRead(ReadLevel{Causal: &position}) }

// Stale lets the answer to a read be at most this old.
func Stale(age time.Duration) Option { return WithRead(ReadLevel{Stale: &age}) }

var (
	encoder = must(cbor.EncOptions{
		Time: cbor.TimeRFC3339Nano, TimeTag: cbor.EncTagRequired, NilContainers: cbor.NilContainerAsEmpty,
	}.EncMode())
	decoder = must(cbor.DecOptions{
		DefaultMapType: reflect.TypeFor[map[string]any](), IntDec: cbor.IntDecConvertSignedOrFail,
		MaxArrayElements: messageBytesMax, MaxMapPairs: messageBytesMax,
	}.DecMode())
)

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

// Marshal encodes a value as all calls do. It fails with [ErrInvalidArgument] if a part of the value would be
// lost, such as an unexported field that is neither zero nor tagged `json:"-"`.
//
// A struct becomes a dict, named by its tags cbor or json. Nil slices and maps are empty ones. A map to
// struct{} is a set, and becomes a sorted list. The keys of other maps become texts. Times keep microseconds,
// and a duration becomes its text by ISO 8601.
//
// A type's MarshalCBOR comes first. Otherwise Marshal takes the first of MarshalJSON, MarshalText,
// MarshalBinary and the type's fields from which the value comes back.
func Marshal(value any) (Raw, error) { return marshal(value, false) }

// marshal gives equal values the same bytes. With earlier, a value keeps the form in which the first release
// of this client stored it, if that form holds all of the value.
func marshal(value any, earlier bool) (Raw, error) {
	data, err := encodeState{earlier: earlier}.dynamic(make([]byte, 0, 64), reflect.ValueOf(value))
	if err != nil {
		return nil, failure(ErrInvalidArgument, RetryNever, "the value cannot be stored", err)
	}
	return data, nil
}

// Unmarshal decodes a value as all calls do. It fails with [ErrUnreadable], also if it would have to round a
// number or cut a list. An any gets nil, bool, int64, float64, string, []byte, time.Time, []any or
// map[string]any.
func Unmarshal(data Raw, to any) error {
	var e *Error
	if _, raw := to.(*Raw); !raw && bytes.HasPrefix(data, []byte{0xd8, 24}) {
		e = failure(ErrUnreadable, RetryNever, "the stored bytes are no value", nil)
	} else if err := decodeInto(data, to); err != nil {
		e = failure(ErrUnreadable, RetryNever, "the value has another type", err)
	} else {
		return nil
	}
	e.Raw = bytes.Clone(data)
	return e
}

// partError says which part of a value an error is about, as in ".Lines[0].Price".
type partError struct {
	path  string
	cause error
}

func (e *partError) Error() string { return fmt.Sprintf("%.120s: %v", e.path, e.cause) }
func (e *partError) Unwrap() error { return e.cause }

// inPart puts a step in front of the error's path.
func inPart(err error, format string, step any) error {
	if inner, ok := err.(*partError); ok {
		return &partError{fmt.Sprintf(format, step) + inner.path, inner.cause}
	}
	return &partError{fmt.Sprintf(format, step), err}
}
