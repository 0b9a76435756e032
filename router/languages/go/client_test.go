//go:build unix

// These tests need a new cluster at QUORATE_URL. tests/languages/test_go.py provides one.

package quorate

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"reflect"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

func connect(t *testing.T, config Config) (context.Context, *Client) {
	c := must(config.Connect(t.Context(), ""))
	t.Cleanup(func() {
		c.Close()
		for ; ; time.Sleep(delayMin) { // A goroutine that is left shows when the test times out.
			var stacks strings.Builder
			pprof.Lookup("goroutine").WriteTo(&stacks, 1)
			if !regexp.MustCompile(`grpc|quorate\.\(`).MatchString(stacks.String()) {
				return
			}
		}
	})
	return t.Context(), c
}

func same[T any](t *testing.T, got, want T) {
	if t.Helper(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %.200s, want %.200s", fmt.Sprint(got), fmt.Sprint(want))
	}
}

func is(t *testing.T, err, want error) {
	if t.Helper(); !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestValuesAreStoredAsTheVectorsSay(t *testing.T) {
	ctx, c := connect(t, Config{})
	date := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	native := map[string]any{
		"null": nil, "true": true, "false": false, "zero": 0, "negative": -1000, "whole float": 1.0,
		"largest integer": math.MaxInt64, "smallest integer": math.MinInt64, "short float": 1.5,
		"long float": 0.1, "infinity": math.Inf(1), "empty text": "", "text": "grüße 😀", "short text": "ab",
		"empty bytes": []byte(nil), "bytes": []byte{0, 255}, "empty list": []int(nil), "list": []any{1, "a", nil},
		"empty dict": map[string]int(nil), "date": date, "date with microseconds": date.Add(123456789),
		"date with an offset": date.Add(-2 * time.Hour).In(time.FixedZone("", 7200)),
		"record": struct {
			Name string   `json:"name"`
			Age  int      `json:"age"`
			Tags []string `json:"tags"`
		}{"alice", 3, []string{"a"}},
	}
	var vectors []struct{ Name, Stored, Refused string }
	is(t, json.Unmarshal(must(os.ReadFile("../values.json")), &vectors), nil)
	typed, raw := ValueOf[any](c, "vector"), ValueOf[Raw](c, "vector")
	for _, v := range vectors {
		if v.Refused != "" {
			same(t, RetryOf(errorOf(raw.Set(ctx, must(hex.DecodeString(v.Refused))))), RetryNever)
		} else if v.Stored != "" {
			must(typed.Set(ctx, native[v.Name]))
			stored, _, _ := raw.Get(ctx)
			same(t, hex.EncodeToString(stored), v.Stored)
			back, _, _ := typed.Get(ctx)
			same(t, must(typed.CompareAndSet(ctx, back, 0)), true)
		}
	}
}

func TestLargeCallsAreDividedOrRefused(t *testing.T) {
	ctx, c := connect(t, Config{})
	m, all := MapOf[int, string](c, "bulk"), map[int]string{}
	for n := range 10_001 {
		all[n] = strings.Repeat("x", 300)
	}
	keys := slices.Collect(maps.Keys(all))
	is(t, m.PutMany(ctx, all), nil)
	same(t, must(m.GetMany(ctx, keys)), all)
	same(t, must(SetOf[int](c, "bulk-set").AddAll(ctx, keys)), 10_001)
	is(t, errorOf(m.Put(ctx, 0, strings.Repeat("x", 3<<20))), ErrTooLarge)
	is(t, errorOf(m.Put(ctx, 0, "", WithReverse())), ErrInvalidArgument)
}

func TestCancelledTakesLoseNothing(t *testing.T) {
	ctx, c := connect(t, Config{})
	queue, taken := QueueOf[int](c, "takes"), int64(0)
	for n := range 100 {
		var offer sync.WaitGroup
		offer.Go(func() { must(queue.Offer(ctx, n)) })
		short, cancel := context.WithTimeout(ctx, time.Duration(n)*100*time.Microsecond)
		if _, err := queue.Take(short); err == nil {
			taken++
		} else {
			is(t, err, context.DeadlineExceeded)
		}
		cancel()
		offer.Wait()
	}
	same(t, taken+must(queue.Size(ctx)), 100)
}

func TestATaskOutlastsABadValueAndATransactionThatIsNotApplied(t *testing.T) {
	ctx, c := connect(t, Config{})
	c = c.Together("work")
	must(WorkQueueOf[string](c, "jobs").SubmitMany(ctx, []string{"a", "b"}))
	jobs, done := WorkQueueOf[int](c, "jobs"), c.Counter("done").Step()
	task := must(jobs.Take(ctx))
	is(t, errorOf(task.Value()), ErrUnreadable)
	is(t, c.Transact(ctx, task.Step().Complete(), done.CompareAndSet(7, 8)), ErrNotApplied)
	is(t, c.Transact(task.Context(), task.Step().Complete(), done.Increment()), nil)
	is(t, task.Err(), ErrReleased)
	for task, err := range jobs.Work(ctx) {
		must(must(task, err).Extend(ctx, time.Second))
		same(t, task.Remaining() < time.Second, true)
		<-task.Context().Done()
		break
	}
}

// The service is a child, or else one of the nodes in TEST_NODES, which has their process ids by address.
func TestAFailedServiceEndsGrantsAndWritesButNoWatch(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGCONT, syscall.SIGKILL} {
		t.Run(signal.String(), func(t *testing.T) {
			ctx, c := connect(t, Config{SessionTimeout: 3 * time.Second})
			pids := map[string]int{}
			if c.link.child != nil {
				pids[c.link.address] = c.link.child.Process.Pid
			} else {
				is(t, json.Unmarshal([]byte(os.Getenv("TEST_NODES")), &pids), nil)
			}
			pid, ok := pids[c.link.address]
			if !ok {
				t.Fatal("the service's process is unknown")
			}
			value, lock := ValueOf[int](c, signal.String()), c.Lock("lock-"+signal.String())
			must(value.Set(ctx, 0)) // What does not exist has no position.
			events, grant := value.Watch(ctx), must(lock.Acquire(ctx))
			work := grant.Context()
			is(t, syscall.Kill(pid, syscall.SIGSTOP), nil)
			_, err := c.Counter("unknown").Increment(ctx)
			is(t, syscall.Kill(pid, signal), nil)
			is(t, err, ErrOutcomeUnknown)
			is(t, context.Cause(work), ErrSessionLost)
			must(value.Compute(ctx, func(old int, _ bool) (int, error) { return old + 1, nil }))
			next := must(lock.Acquire(ctx))
			same(t, []bool{must(grant.Release()), must(next.Release())}, []bool{false, true})
			for event, err := range events {
				same(t, must(event, err).Value, 1)
				break
			}
		})
	}
}

func sample(ctx context.Context, of reflect.Type) reflect.Value {
	for _, it := range []any{"/a", int64(1), time.Minute, []byte("a"), []string{"/a"}, ctx} {
		if reflect.TypeOf(it).AssignableTo(of) {
			return reflect.ValueOf(it)
		}
	}
	return reflect.Zero(of)
}

// callAll calls the methods of a handle, and of the handles and grants that they return.
func callAll(t *testing.T, h reflect.Value, called *sync.Map) {
	for m, function := range h.Methods() {
		name := regexp.MustCompile(`quorate\.(\w+)`).FindStringSubmatch(h.Type().String())[1] + "." + m.Name
		if slices.Contains([]string{"Step", "Compute", "Work", "Messages", "Err"}, m.Name) {
			continue
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // Some wait for ever.
		var arguments []reflect.Value
		for in := range function.Type().Ins() {
			if in != reflect.TypeFor[[]Option]() {
				arguments = append(arguments, sample(ctx, in))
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
		if it := results[0]; !it.IsZero() && it.MethodByName("Step").IsValid() {
			callAll(t, it, called)
		}
	}
}

func TestTheServiceUnderstandsEveryMethod(t *testing.T) {
	ctx, c := connect(t, Config{Namespace: "every"})
	type S = string
	var called sync.Map
	var all sync.WaitGroup
	for _, h := range []any{
		MapOf[S, S](c, "a"), c.Counter("b"), c.Lock("c"), ValueOf[S](c, "d"), SetOf[S](c, "e"),
		QueueOf[S](c, "f"), ElectionOf[S](c, "g"), ListOf[S](c, "h"), WorkQueueOf[S](c, "i"),
		c.Semaphore("j", WithPermits(2)), c.ReadWriteLock("k"), CounterMapOf[S](c, "l"), MultimapOf[S, S](c, "m"),
		GroupOf[S, S](c, "n"), SortedMapOf[S, S](c, "o"), SortedSetOf[S](c, "p"), c.Latch("q", WithCount(1)),
		c.Barrier("r", WithParties(1)), c.IDGenerator("s"), LogOf[S](c, "t"), MachineOf[S, S](c, "u"),
		TreeOf[S](c, "v"), KVOf[S, S](c, "w"), c.Etcd("x"), c.Locks([]S{"y", "z"}),
	} {
		all.Go(func() { callAll(t, reflect.ValueOf(h), &called) })
	}
	all.Wait()
	source := string(must(os.ReadFile("handles_generated.go")))
	for _, m := range regexp.MustCompile(`var method(\w+)_(\w+)`).FindAllStringSubmatch(source, -1) {
		if _, ok := called.Load(strings.ToLower(m[1] + "." + m[2])); !ok && m[1] != "Client" {
			t.Error("not called:", m[1:])
		}
	}
	is(t, c.Reach(ctx), nil)
	same(t, must(c.Exists(ctx, "a")), true)
	for it, err := range c.Primitives(ctx, WithPrefix("a")) {
		same(t, must(it, err).Type, "map")
	}
	for _, err := range c.Namespaces(ctx) {
		is(t, err, nil)
	}
	same(t, must(c.DeleteNamespace(ctx, "unused")), 0)
}
