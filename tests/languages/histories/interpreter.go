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
	"strings"
	"sync"
	"time"

	"quorate"
)

type request struct {
	ID, On int64
	Method string
	Args   []json.RawMessage
	Limit  time.Duration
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

var objects, leases sync.Map

type watch struct {
	pull   func() (reflect.Value, reflect.Value, bool)
	cancel func()
}

func (w watch) Close() { w.cancel() }

func (w watch) Next() (any, error) {
	event, failure, more := w.pull()
	if !more {
		return nil, io.EOF
	}
	err, _ := failure.Interface().(error)
	return event.Interface(), err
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
	case isClient && openers[r.Method] != nil:
		return r.keep(openers[r.Method](client, decode[string](r.Args[0]))), nil
	case isClient && r.Method == "transact":
		return r.transact(client)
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
	if err = client.Transact(context.Background(), steps...); err == nil {
		for _, id := range r.Args {
			results = append(results, must(request{On: decode[int64](id), Method: "result"}.run()))
		}
	}
	return results, err
}

func (r request) call(method reflect.Value) (any, error) {
	ctx, cancel := context.WithCancel(context.Background())
	if timer := time.AfterFunc(time.Hour, cancel); r.Limit > 0 {
		timer.Reset(r.Limit)
	}
	var in []reflect.Value
	if method.Type().NumIn() > 0 && method.Type().In(0) == reflect.TypeFor[context.Context]() {
		in = append(in, reflect.ValueOf(ctx))
	}
	for _, data := range r.Args {
		it := reflect.New(method.Type().In(len(in)))
		in = append(in, must(it, json.Unmarshal(data, it.Interface())).Elem())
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
		} else if r.Method == "watch" {
			pull, _ := iter.Pull2(out[0].Seq2())
			return r.keep(watch{pull, cancel}), nil
		}
		return r.keep(it), nil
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
		go func() {
			result, err := r.run()
			answer := object{"id": r.ID, "result": result}
			if e, known := errors.AsType[*quorate.Error](err); known {
				answer["error"] = []any{e.Kind, e.Retry, e.Error(), e.Index}
			} else if err != nil {
				answer["error"] = []any{"Bug", "never", err.Error(), 0}
			}
			must(os.Stdout.Write(append(must(json.Marshal(answer)), '\n')))
		}()
	}
}
