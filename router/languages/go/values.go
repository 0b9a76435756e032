package quorate

import (
	"bytes"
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

// Marshal encodes a value as all calls do. A struct becomes a map, named by its tags cbor or json. Nil slices
// and maps are empty ones. The service takes only texts as keys of maps, and cuts times to microseconds.
func Marshal(value any) (Raw, error) {
	data, err := encoder.Marshal(value)
	if err != nil {
		return nil, failure(ErrInvalidArgument, RetryNever, "this is no value", err)
	}
	return data, nil
}

func marshal(value any, _ bool) (Raw, error) { return Marshal(value) }

// Unmarshal decodes a value as all calls do. It fails with [ErrUnreadable]. An any gets nil, bool, int64,
// float64, string, []byte, time.Time, []any or map[string]any.
func Unmarshal(data Raw, to any) error {
	var e *Error
	if _, raw := to.(*Raw); !raw && bytes.HasPrefix(data, []byte{0xd8, 24}) {
		e = failure(ErrUnreadable, RetryNever, "the stored bytes are no value", nil)
	} else if err := decoder.Unmarshal(data, to); err != nil {
		e = failure(ErrUnreadable, RetryNever, "the value has another type", err)
	} else {
		return nil
	}
	e.Raw = bytes.Clone(data)
	return e
}
