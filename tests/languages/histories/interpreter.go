// Calls the public methods of the Go client that its input names. See programs.py for the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	channelz "google.golang.org/grpc/channelz/grpc_channelz_v1"
	"google.golang.org/grpc/channelz/service"
	"quorate"
)

type request struct {
	ID, On  int64
	Method  string
	Args    []json.RawMessage
	Limit   time.Duration
	First   bool
	After   quorate.Position
	Kind    string
	Session bool
	Delay   int64
	Start   *int64
	ctx     context.Context
	cancel  context.CancelCauseFunc
}

// limited has a deadline that can be set anew, so that a stream's limit counts for each wait, as in Java.
type limited struct{ context.Context }

func (c limited) Err() error { return context.Cause(c.Context) }

func limit(d time.Duration, cancel context.CancelCauseFunc) (stop func() bool) {
	if d == 0 {
		return func() bool { return false }
	}
	return time.AfterFunc(d, func() { cancel(context.DeadlineExceeded) }).Stop
}

type object = map[string]any

type opener = func(*quorate.Client, string) any

func of[T any](open func(*quorate.Client, string, ...quorate.Option) T, options ...quorate.Option) opener {
	return func(client *quorate.Client, name string) any { return open(client, name, options...) }
}

// Reflection cannot find generic functions.
var openers = map[string]opener{
	"countermap": of(quorate.CounterMapOf[string]),
	"election":   of(quorate.ElectionOf[string]),
	"group":      of(quorate.GroupOf[string, string]),
	"kv":         of(quorate.KVOf[string, string]),
	"list":       of(quorate.ListOf[string]),
	"log":        of(quorate.LogOf[string]),
	"machine":    of(quorate.MachineOf[string, int64], quorate.WithKind("Tally")),
	"map":        of(quorate.MapOf[string, string]),
	"multimap":   of(quorate.MultimapOf[string, string]),
	"queue":      of(quorate.QueueOf[string]),
	"set":        of(quorate.SetOf[string]),
	"sortedmap":  of(quorate.SortedMapOf[string, string]),
	"sortedset":  of(quorate.SortedSetOf[string]),
	"tree":       of(quorate.TreeOf[string]),
	"value":      of(quorate.ValueOf[string]),
	"workqueue":  of(quorate.WorkQueueOf[string]),
}

var objects, leases, cancels sync.Map

// stream is a listing or a watch.
type stream struct {
	opened  request
	pull    func() (reflect.Value, reflect.Value, bool)
	stop    func()
	pulling sync.Mutex
}

func (s *stream) Close() {
	s.opened.cancel(nil)
	s.pulling.Lock()
	defer s.pulling.Unlock()
	s.stop()
}

func (s *stream) Next(ctx context.Context) (any, error) {
	defer context.AfterFunc(ctx, func() { s.opened.cancel(ctx.Err()) })()
	defer limit(s.opened.Limit, s.opened.cancel)()
	s.pulling.Lock()
	defer s.pulling.Unlock()
	item, failure, more := s.pull()
	if !more {
		return nil, io.EOF
	}
	err, _ := failure.Interface().(error)
	return item.Interface(), err
}

var goroutine = regexp.MustCompile(`(?s)goroutine \d+ \[([^],]+).*?(?:created by (\S+).*?)?\n\n`)

// goroutines returns the states of all goroutines, by the function that created them.
func goroutines() map[string][]string {
	dump, states := make([]byte, 16<<20), map[string][]string{}
	for _, found := range goroutine.FindAllStringSubmatch(string(dump[:runtime.Stack(dump, true)])+"\n", -1) {
		states[found[2]] = append(states[found[2]], found[1])
	}
	return states
}

// statistics receives gRPC's channelz service, which counts the calls of each connection.
type statistics struct{ channelz.ChannelzServer }

func (s *statistics) RegisterService(_ *grpc.ServiceDesc, server any) {
	s.ChannelzServer = server.(channelz.ChannelzServer)
}

func census() object {
	threads, streams := object{}, int64(0)
	for creator, states := range goroutines() {
		if creator != "" && creator != "main.main" {
			threads[creator] = len(states)
		}
	}
	var counted statistics
	service.RegisterChannelzServiceToServer(&counted)
	channels, err := counted.GetTopChannels(context.Background(), &channelz.GetTopChannelsRequest{})
	if err != nil {
		panic(err)
	}
	for _, channel := range channels.Channel {
		streams += channel.Data.CallsStarted - channel.Data.CallsSucceeded - channel.Data.CallsFailed
	}
	return object{"threads": threads, "pooled": object{}, "streams": streams}
}

func settle() {
	calm := []string{"select", "chan receive", "coroutine", "running"} // Only this one runs during a dump.
	isBusy := func(state string) bool { return !slices.Contains(calm, state) }
	for slices.ContainsFunc(goroutines()["main.main"], isBusy) {
		time.Sleep(time.Millisecond)
	}
}

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

func decode[T any](data []byte) T {
	it := new(T)
	return *must(it, json.Unmarshal(data, it))
}

func (r request) keep(it any) object {
	objects.Store(r.ID, it)
	return object{"object": r.ID}
}

func (r request) run() (any, error) {
	on, _ := objects.Load(r.On)
	client, isClient := on.(*quorate.Client)
	switch {
	case isClient && r.Kind != "":
		return r.keep(quorate.MachineOf[string, int64](client, decode[string](r.Args[0]), quorate.WithKind(r.Kind))), nil
	case isClient && openers[r.Method] != nil:
		return r.keep(openers[r.Method](client, decode[string](r.Args[0]))), nil
	case isClient && r.Method == "transact":
		return r.transact(client)
	case r.Method == "census":
		return census(), nil
	case r.Method == "settle":
		settle()
		return nil, nil
	case r.Method == "cancel":
		if cancel, found := cancels.Load(decode[int64](r.Args[0])); found {
			cancel.(context.CancelCauseFunc)(nil)
		}
		return nil, nil
	case r.Method == "awaitloss":
		done, _ := leases.Load(r.On)
		<-done.(<-chan struct{})
		return nil, nil
	}
	for method, bound := range reflect.ValueOf(on).Methods() {
		if strings.EqualFold(method.Name, r.Method) {
			return r.call(bound)
		}
	}
	panic("no method " + r.Method)
}

func (r request) transact(client *quorate.Client) (results []any, err error) {
	var steps []quorate.AnyStep
	for _, id := range r.Args {
		step, _ := objects.Load(decode[int64](id))
		steps = append(steps, step.(quorate.AnyStep))
	}
	if err = client.Transact(r.ctx, steps...); err == nil {
		for _, id := range r.Args {
			results = append(results, must(request{On: decode[int64](id), Method: "result"}.run()))
		}
	}
	return results, err
}

func (r request) call(method reflect.Value) (any, error) {
	var in []reflect.Value
	if method.Type().NumIn() > 0 && method.Type().In(0) == reflect.TypeFor[context.Context]() {
		in = append(in, reflect.ValueOf(r.ctx))
	}
	for _, data := range r.Args {
		it := reflect.New(method.Type().In(len(in)))
		in = append(in, must(it, json.Unmarshal(data, it.Interface())).Elem())
	}
	if r.After != "" {
		in = append(in, reflect.ValueOf(quorate.After(r.After)))
	}
	if r.Start != nil {
		in = append(in, reflect.ValueOf(quorate.WithFrom(*r.Start)))
	}
	if r.Session {
		in = append(in, reflect.ValueOf(quorate.WithSession()))
	}
	if r.Delay > 0 {
		in = append(in, reflect.ValueOf(quorate.WithDelay(time.Duration(r.Delay)*time.Second)))
	}
	out := method.Call(in)
	if len(out) == 0 {
		return nil, nil
	} else if err, failed := out[len(out)-1].Interface().(error); failed {
		return nil, err
	} else if len(out) == 3 && !out[1].Bool() {
		return nil, nil
	}
	switch it := out[0].Interface().(type) {
	case nil, time.Duration:
		return it, nil
	case []string:
		return append([]string{}, it...), nil
	case interface{ Context() context.Context }:
		leases.Store(r.ID, it.Context().Done())
		grant := r.keep(it)
		return grant, json.Unmarshal(must(json.Marshal(it)), &grant)
	default:
		if len(out) > 1 {
			return it, nil
		} else if out[0].Kind() != reflect.Func {
			return r.keep(it), nil
		}
		items := &stream{opened: r}
		if items.pull, items.stop = iter.Pull2(out[0].Seq2()); !r.First {
			return r.keep(items), nil
		}
		defer items.Close()
		return items.Next(context.Background())
	}
}

func main() {
	config := quorate.Config{SessionTimeout: must(time.ParseDuration(os.Args[1] + "s"))}
	client, err := config.Connect(context.Background(), "")
	for errors.Is(err, quorate.ErrUnavailable) { // A busy machine may need longer than so short a timeout.
		client, err = config.Connect(context.Background(), "")
	}
	defer must(client, err).Close()
	objects.Store(int64(0), client)
	for input := json.NewDecoder(os.Stdin); input.More(); {
		r := new(request)
		must(r, input.Decode(r))
		ctx, cancel := context.WithCancelCause(context.Background())
		r.ctx, r.cancel = limited{ctx}, cancel
		cancels.Store(r.ID, cancel)
		go func() {
			defer cancels.Delete(r.ID)
			stop := limit(r.Limit, cancel)
			result, err := r.run()
			stop()
			answer := object{"id": r.ID, "result": result}
			if e, known := errors.AsType[*quorate.Error](err); known {
				kind := e.Kind
				if kind == quorate.ErrCancelled && errors.Is(err, context.DeadlineExceeded) {
					kind = "TimedOut" // As in Java.
				}
				answer["error"] = []any{kind, e.Retry, e.Error(), e.Index}
			} else if err != nil {
				answer["error"] = []any{"Bug", "never", err.Error(), 0}
			}
			must(os.Stdout.Write(append(must(json.Marshal(answer)), '\n')))
		}()
	}
}
