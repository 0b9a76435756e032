package quorate

import (
	"context"
	"reflect"
)

// Change computes a new value from the old one, which is zero if none was found.
type Change[V any] = func(old V, found bool) (V, error)

// Compute sets the entry to the value that change returns, and returns that value. If another client changes
// the entry meanwhile, change is called again; the entry is set once. If change fails, nothing changes. The
// options are those of [Map.Replace].
//
// The entry keeps the stored fields that V lacks, and its lifetime unless an option names another. Compute
// fails with [ErrInvalidArgument] if such a field is in a list or set that has changed and is not empty.
//
// Compute writes the whole value, and Go's maps have no order, so it sorts the keys of the value's dicts. To
// keep their order, store a list of pairs, or declare the field as [Raw].
func (h Map[K, V]) Compute(ctx context.Context, key K, change Change[V], options ...Option) (V, error) {
	return computeEntry(ctx, Map[K, Raw](h), key, change, options)
}

// Compute is like [Map.Compute].
func (h SortedMap[K, V]) Compute(ctx context.Context, key K, change Change[V], options ...Option) (V, error) {
	return computeEntry(ctx, SortedMap[K, Raw](h), key, change, options)
}

// Compute is like [Map.Compute].
func (h Value[V]) Compute(ctx context.Context, change Change[V], options ...Option) (V, error) {
	raw := Value[Raw](h)
	read := func() (Entry[Raw], bool, error) { return raw.Entry(ctx, Linearizable()) }
	return compute(read, change, func(value Raw, revision int64) (bool, error) {
		return raw.Replace(ctx, value, revision, options...)
	})
}

type entries[K any] interface {
	Entry(context.Context, K, ...Option) (Entry[Raw], bool, error)
	PutIfAbsent(context.Context, K, Raw, ...Option) (bool, error)
	Replace(context.Context, K, Raw, int64, ...Option) (bool, error)
}

func computeEntry[K, V any](
	ctx context.Context, h entries[K], key K, change Change[V], options []Option,
) (V, error) {
	read := func() (Entry[Raw], bool, error) { return h.Entry(ctx, key, Linearizable()) }
	return compute(read, change, func(value Raw, revision int64) (bool, error) {
		if revision == 0 {
			return h.PutIfAbsent(ctx, key, value, options...)
		}
		return h.Replace(ctx, key, value, revision, options...)
	})
}

func compute[V any](
	read func() (Entry[Raw], bool, error), change Change[V], replace func(Raw, int64) (bool, error),
) (value V, _ error) {
	for done := false; !done; {
		var old V
		var data Raw
		entry, found, err := read()
		if err == nil && found {
			err = Unmarshal(entry.Value, &old)
		}
		if err == nil {
			value, err = change(old, found)
		}
		if err == nil {
			data, err = Marshal(value)
		}
		if err == nil && found {
			data, err = keepUnknown(reflect.TypeFor[V](), entry.Value, data)
		}
		if err == nil {
			done, err = replace(data, entry.Revision)
		}
		if err != nil {
			return *new(V), err
		}
	}
	return value, nil
}
