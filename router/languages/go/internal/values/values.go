// Package values converts between Go's values and the CBOR that all languages share.
package values

import (
	"fmt"
	"reflect"

	"github.com/fxamacker/cbor/v2"
)

// membersMax is the decoder's limit on the length of a list or dict. No message has room for that many
// members.
const membersMax = 2 << 20

var (
	encoder = must(cbor.EncOptions{
		Time: cbor.TimeRFC3339Nano, TimeTag: cbor.EncTagRequired, NilContainers: cbor.NilContainerAsEmpty,
	}.EncMode())
	decoder = must(cbor.DecOptions{
		DefaultMapType: reflect.TypeFor[map[string]any](), IntDec: cbor.IntDecConvertSignedOrFail,
		MaxArrayElements: membersMax, MaxMapPairs: membersMax,
	}.DecMode())
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Encode returns the CBOR of a value. Equal values get the same bytes. With earlier, a value keeps the
// earlier form, in which it may be stored already, if that form holds all of the value.
func Encode(value any, earlier bool) ([]byte, error) {
	return encodeState{earlier: earlier}.appendAny(make([]byte, 0, 64), reflect.ValueOf(value))
}

// partError says which part of a value an error is about, as in ".Lines[0].Price".
type partError struct {
	path  string
	cause error
}

func (e *partError) Error() string { return fmt.Sprintf("%.120s: %v", e.path, e.cause) }
func (e *partError) Unwrap() error { return e.cause }

// prependPath prepends a step, such as ".Price" or "[0]", to the error's path.
func prependPath(err error, format string, step any) error {
	if inner, ok := err.(*partError); ok {
		return &partError{fmt.Sprintf(format, step) + inner.path, inner.cause}
	}
	return &partError{fmt.Sprintf(format, step), err}
}
