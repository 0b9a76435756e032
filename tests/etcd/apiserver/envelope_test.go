package apiserver

import (
	"context"
	"sync/atomic"

	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
)

// mark begins each stored value. It stands for the encryption of a real API server.
const mark = "sealed:"

// envelope is a store's transformer of values. Tests exchange its behaviour while the store runs.
type envelope struct {
	usual   *suite.PrefixTransformer
	current atomic.Pointer[value.Transformer]
}

func marking(prefix string) *suite.PrefixTransformer {
	return suite.NewPrefixTransformer([]byte(prefix), false)
}

func newEnvelope() *envelope {
	e := &envelope{usual: marking(mark)}
	e.use(e.usual)
	return e
}

// use exchanges the behaviour, and returns a function that brings back the former one.
func (e *envelope) use(other value.Transformer) func() {
	former := e.current.Swap(&other)
	return func() { e.current.Store(former) }
}

func (e *envelope) TransformToStorage(ctx context.Context, data []byte, about value.Context) ([]byte, error) {
	return (*e.current.Load()).TransformToStorage(ctx, data, about)
}

func (e *envelope) TransformFromStorage(ctx context.Context, data []byte, about value.Context) ([]byte, bool, error) {
	return (*e.current.Load()).TransformFromStorage(ctx, data, about)
}

// UpdatePrefixTransformer lets a test derive another behaviour from the usual one.
func (e *envelope) UpdatePrefixTransformer(derive suite.PrefixTransformerModifier) func() {
	return e.use(derive(marking(mark)))
}

// CorruptTransformer makes all stored values count as corrupt, as if their key for encryption were lost.
func (e *envelope) CorruptTransformer() func() {
	return e.use(etcd3.WithCorruptObjErrorHandlingTransformer(marking("lost:")))
}
