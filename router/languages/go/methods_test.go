//go:build unix && methods

// This test has a build tag, since compiling every generic method takes long.

package quorate

import (
	"context"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

func sample(ctx context.Context, typ reflect.Type) reflect.Value {
	counts := map[string]int64{"/a": 1}
	for _, value := range []any{"/a", int64(1), time.Minute, []byte("a"), []string{"/a"}, counts, ctx} {
		if reflect.TypeOf(value).AssignableTo(typ) {
			return reflect.ValueOf(value)
		}
	}
	return reflect.Zero(typ)
}

// callAll calls the methods of a handle, and of the handles and grants that they return.
func callAll(t *testing.T, h reflect.Value, called *sync.Map) {
	for m, function := range h.Methods() {
		name := regexp.MustCompile(`quorate\.(\w+)`).FindStringSubmatch(h.Type().String())[1] + "." + m.Name
		if slices.Contains([]string{"Step", "Compute", "Work", "Serve", "Messages", "Err"}, m.Name) {
			continue
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // Some methods wait forever.
		var arguments []reflect.Value
		for in := range function.Type().Ins() {
			if in != reflect.TypeFor[[]Option]() {
				arguments = append(arguments, sample(ctx, in))
			} else if m.Name == "RemoveRange" {
				arguments = append(arguments, reflect.ValueOf(WithPrefix("/")))
			} else if m.Name == "SetLimits" || m.Name == "SetLaneLimits" {
				arguments = append(arguments, reflect.ValueOf(WithRunning(-1)))
			} else if m.Name == "Retain" {
				arguments = append(arguments, reflect.ValueOf(WithEntries(100)))
			}
		}
		if queue, ok := h.Interface().(WorkQueue[string]); ok {
			must(queue.Submit(t.Context(), "a"))
		}
		results := function.Call(arguments)
		if results[0].Kind() == reflect.Func {
			for item, err := range results[0].Seq2() {
				results = []reflect.Value{item, err}
				break
			}
		}
		cancel()
		called.Store(strings.ToLower(name), true)
		err, _ := results[len(results)-1].Interface().(error)
		if e, ok := err.(*Error); ok && !regexp.MustCompile(`^(Machine\.|KV\.Compact|Etcd\.Compact)`).MatchString(name) &&
			slices.Contains([]Kind{ErrInvalidArgument, ErrProtocolError, ErrOutcomeUnknown, ErrUnreadable, ErrFailed}, e.Kind) {
			t.Error(name, err)
		}
		if result := results[0]; !result.IsZero() && result.MethodByName("Step").IsValid() {
			callAll(t, result, called)
		}
	}
}

func TestTheServiceUnderstandsEveryMethod(t *testing.T) {
	ctx, c := connect(t, Config{Namespace: "every"})
	type S = string
	var called sync.Map
	var callers sync.WaitGroup
	for _, h := range []any{
		MapOf[S, int64](c, "a"), c.Counter("b"), c.Lock("c"), ValueOf[S](c, "d"), SetOf[S](c, "e"),
		QueueOf[S](c, "f"), ElectionOf[S](c, "g"), ListOf[S](c, "h"), WorkQueueOf[S](c, "i"),
		c.Semaphore("j", WithPermits(2)), c.ReadWriteLock("k"), CounterMapOf[S](c, "l"), MultimapOf[S, S](c, "m"),
		GroupOf[S, S](c, "n"), SortedMapOf[S, int64](c, "o"), SortedSetOf[S](c, "p"), c.Latch("q", WithCount(1)),
		c.Barrier("r", WithParties(1)), c.IDGenerator("s"), LogOf[S](c, "t"), MachineOf[S, S](c, "u"),
		TreeOf[S](c, "v"), KVOf[S, S](c, "w"), c.Etcd("x"), c.Locks([]S{"y", "z"}),
		RateLimitOf[S](c, "rates", WithRate(10)),
	} {
		callers.Go(func() { callAll(t, reflect.ValueOf(h), &called) })
	}
	callers.Wait()
	source := string(must(os.ReadFile("handles_generated.go")))
	for _, m := range regexp.MustCompile(`var method(\w+)_(\w+)`).FindAllStringSubmatch(source, -1) {
		if _, ok := called.Load(strings.ToLower(m[1] + "." + m[2])); !ok && m[1] != "Client" {
			t.Error("not called:", m[1:])
		}
	}
	is(t, c.Reach(ctx), nil)
	same(t, must(c.Exists(ctx, "a")), true)
	for primitive, err := range c.Primitives(ctx, WithPrefix("a")) {
		same(t, must(primitive, err).Type, "map")
	}
	for _, err := range c.Namespaces(ctx) {
		is(t, err, nil)
	}
	same(t, must(c.DeleteNamespace(ctx, "unused")), 0)
}
