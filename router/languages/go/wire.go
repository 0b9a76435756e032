package quorate

import (
	"bytes"
	"math"
	"reflect"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"quorate/internal/values"
)

// bytesCodec lets gRPC carry messages that are encoded already.
type bytesCodec struct{}

func (bytesCodec) Name() string                        { return "proto" }
func (bytesCodec) Marshal(value any) ([]byte, error)   { return value.([]byte), nil }
func (bytesCodec) Unmarshal(data []byte, to any) error { *to.(*[]byte) = data; return nil }

// firstError keeps the first of several errors.
type firstError struct{ err error }

func (e *firstError) fail(err error) {
	if e.err == nil {
		e.err = err
	}
}

// writer encodes a message of Protocol Buffers.
type writer struct {
	firstError
	data         []byte
	leases       []*Lease // The grants that the message names.
	earlierForms bool     // The service finds the values by their bytes, so they keep their forms, as keys do.
	replaces     bool     // The call replaces the value with a given revision.
	// The Go types of the values that may be stored in other forms, keyed by their encoded bytes. Nil if the
	// call neither compares nor replaces values.
	types map[string]reflect.Type
}

func (w *writer) tag(n int, kind protowire.Type) []byte {
	return protowire.AppendTag(w.data, protowire.Number(n), kind)
}

// enclose wraps the bytes written since start in a length-delimited field with number n.
func (w *writer) enclose(n, start int) {
	head := protowire.AppendTag(make([]byte, 0, 16), protowire.Number(n), protowire.BytesType)
	w.data = slices.Insert(w.data, start, protowire.AppendVarint(head, uint64(len(w.data)-start))...)
}

func putInt(w *writer, n int, value int64) {
	w.data = protowire.AppendVarint(w.tag(n, protowire.VarintType), uint64(value))
}

func putBytes(w *writer, n int, value []byte) {
	w.data = protowire.AppendBytes(w.tag(n, protowire.BytesType), value)
}

func putStr(w *writer, n int, value string) {
	w.data = protowire.AppendString(w.tag(n, protowire.BytesType), value)
}

func putBool(w *writer, n int, value bool)         { putInt(w, n, int64(protowire.EncodeBool(value))) }
func putPosition(w *writer, n int, value Position) { putStr(w, n, string(value)) }

func putSeconds(w *writer, n int, value time.Duration) {
	seconds := value.Seconds()
	if value == Forever {
		seconds = math.Inf(1)
	}
	w.data = protowire.AppendFixed64(w.tag(n, protowire.Fixed64Type), math.Float64bits(seconds))
}

func putKey[K any](w *writer, n int, value K) {
	w.fail(checkOneForm(value, putCBOR(w, n, value, true)))
}

func putValue[V any](w *writer, n int, value V) {
	data := putCBOR(w, n, value, w.earlierForms)
	if w.earlierForms && w.types == nil { // A call that compares finds a value in any form.
		w.fail(checkOneForm(value, data))
	}
	if _, isAny := any(new(V)).(*any); w.replaces && values.MayLackFields(reflect.TypeFor[V]()) {
		w.types[string(data)] = reflect.TypeFor[V]()
	} else if !w.replaces && w.types != nil && hasOtherForms(value, isAny) {
		w.types[string(data)] = reflect.TypeOf(value)
	}
}

func putCBOR(w *writer, n int, value any, earlierForms bool) Raw {
	data, err := marshal(value, earlierForms)
	w.fail(err)
	putBytes(w, n, data)
	return data
}

// putHeld writes a grant's id. If the grant's session has ended, it writes 0, which no grant has, because the
// next session may use the same id for another grant.
func putHeld[G interface{ asLease() *Lease }](w *writer, n int, grant G) {
	if l := grant.asLease(); l.session.ctx.Err() == nil {
		w.leases = append(w.leases, l)
		putInt(w, n, l.held)
	} else {
		putInt(w, n, 0)
	}
}

func putOptional[T any](w *writer, n int, value *T, put func(*writer, int, T)) {
	if value != nil {
		put(w, n, *value)
	}
}

func putList[T any](w *writer, n int, items []T, put func(*writer, int, T)) {
	for _, item := range items {
		put(w, n, item)
	}
}

func putDict[K comparable, V any](w *writer, n int, entries map[K]V, put func(*writer, int, Pair[K, V])) {
	for key, value := range entries {
		put(w, n, Pair[K, V]{key, value})
	}
}

// reader is the decoding state that all fields of one message share.
type reader struct {
	firstError
	session *session // The session that owns the grants in the message.
}

// field is a cursor over the fields of a message.
type field struct {
	*reader
	number     int
	bits       uint64
	data, rest []byte
}

func (r *reader) read(message []byte) field { return field{reader: r, rest: message} }
func (f field) fields() field               { return f.read(f.data) }

func (f *field) next() bool {
	if len(f.rest) == 0 {
		return false
	}
	number, kind, size := protowire.ConsumeTag(f.rest)
	if size > 0 {
		f.number, f.bits, f.data, f.rest = int(number), 0, nil, f.rest[size:]
		switch kind {
		case protowire.VarintType:
			f.bits, size = protowire.ConsumeVarint(f.rest)
		case protowire.Fixed64Type:
			f.bits, size = protowire.ConsumeFixed64(f.rest)
		case protowire.BytesType:
			f.data, size = protowire.ConsumeBytes(f.rest)
		default:
			size = protowire.ConsumeFieldValue(number, kind, f.rest)
		}
	}
	return f.skip(size)
}

func (f *field) skip(size int) bool {
	if size < 0 {
		f.fail(failure(ErrProtocolError, RetryAmbiguous, "a damaged response", protowire.ParseError(size)))
		return false
	}
	f.rest = f.rest[size:]
	return true
}

func getNothing(field, *struct{})       {}
func getInt(f field, to *int64)         { *to = int64(f.bits) }
func getSum(f field, to *int64)         { *to += int64(f.bits) }
func getBool(f field, to *bool)         { *to = f.bits != 0 }
func getStr(f field, to *string)        { *to = string(f.data) }
func getBytes(f field, to *[]byte)      { *to = bytes.Clone(f.data) }
func getPosition(f field, to *Position) { *to = Position(f.data) }
func getValue[V any](f field, to *V)    { f.fail(Unmarshal(f.data, to)) }

func getKey[K any](f field, to *K) {
	getValue(f, to)
	if untyped, ok := any(to).(*any); ok {
		if data, ok := (*untyped).([]byte); ok {
			*untyped = Bytes(data) // A slice cannot be the key of a map.
		}
	}
}

func getSeconds(f field, to *time.Duration) {
	*to = Forever
	if nanoseconds := math.Round(math.Float64frombits(f.bits) * 1e9); nanoseconds < float64(Forever) {
		*to = time.Duration(nanoseconds)
	}
}

func getOptional[T any](get func(field, *T)) func(field, **T) {
	return func(f field, to **T) { *to = new(T); get(f, *to) }
}

func getList[T any](get func(field, *T)) func(field, *[]T) {
	return func(f field, to *[]T) { *to = append(*to, *new(T)); get(f, &(*to)[len(*to)-1]) }
}

func getPacked[T any](get func(field, *T)) func(field, *[]T) {
	return func(m field, to *[]T) {
		if m.data == nil {
			getList(get)(m, to)
		}
		for f, size := m.fields(), 0; len(f.rest) > 0; getList(get)(f, to) {
			if f.bits, size = protowire.ConsumeVarint(f.rest); !f.skip(size) {
				return
			}
		}
	}
}

// getDict returns a decoder for the entries of a map. It omits entries that cannot be decoded, and the call
// returns the error of the first such entry.
func getDict[K comparable, V any](get func(field, *Pair[K, V])) func(field, *map[K]V) {
	return func(f field, to *map[K]V) {
		if *to == nil {
			*to = map[K]V{}
		}
		var pair Pair[K, V]
		entryReader := reader{session: f.session}
		if get(field{reader: &entryReader, data: f.data}, &pair); entryReader.err == nil {
			(*to)[pair.Key] = pair.Value
		}
		f.fail(entryReader.err)
	}
}
