package quorate

import "context"

// Change computes a new value from the old one, which is zero if none was found.
type Change[V any] = func(old V, found bool) (V, error)

// Compute sets the entry to the value that change returns, and returns that value. If another client changes
// the entry meanwhile, change is called again; the entry is set once. If change fails, nothing changes. The
// options are those of [Map.Replace].
//
// Compute writes the whole value, and Go's maps have no order, so it sorts the keys of the value's dicts. To
// keep their order, store a list of pairs, or declare the field as [Raw].
func (h Map[K, V]) Compute(ctx context.Context, key K, change Change[V], options ...Option) (V, error) {
	return computeEntry(ctx, h, key, change, options)
}

// Compute is like [Map.Compute].
func (h SortedMap[K, V]) Compute(ctx context.Context, key K, change Change[V], options ...Option) (V, error) {
	return computeEntry(ctx, h, key, change, options)
}

// Compute is like [Map.Compute].
func (h Value[V]) Compute(ctx context.Context, change Change[V], options ...Option) (V, error) {
	read := func() (Entry[V], bool, error) { return h.Entry(ctx, Linearizable()) }
	return compute(read, change, func(value V, revision int64) (bool, error) {
		return h.Replace(ctx, value, revision, options...)
	})
}

type entries[K, V any] interface {
	Entry(context.Context, K, ...Option) (Entry[V], bool, error)
	PutIfAbsent(context.Context, K, V, ...Option) (bool, error)
	Replace(context.Context, K, V, int64, ...Option) (bool, error)
}

func computeEntry[K, V any](
	ctx context.Context, h entries[K, V], key K, change Change[V], options []Option,
) (V, error) {
	read := func() (Entry[V], bool, error) { return h.Entry(ctx, key, Linearizable()) }
	return compute(read, change, func(value V, revision int64) (bool, error) {
		if revision == 0 {
			return h.PutIfAbsent(ctx, key, value, options...)
		}
		return h.Replace(ctx, key, value, revision, options...)
	})
}

func compute[V any](
	read func() (Entry[V], bool, error), change Change[V], replace func(V, int64) (bool, error),
) (value V, _ error) {
	for done := false; !done; {
		entry, found, err := read()
		if err == nil {
			value, err = change(entry.Value, found)
		}
		if err == nil {
			done, err = replace(value, entry.Revision)
		}
		if err != nil {
			return *new(V), err
		}
	}
	return value, nil
}
