// This program is written for the client of e0cc8e42. If it fails with today's code, fix that code.
//
// Its arguments are a job (tour, store or compare) and a namespace. It prints each check that fails.
package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"reflect"
	"time"

	"quorate"
)

var ctx = context.Background()

func main() {
	config := quorate.Config{SessionTimeout: 30 * time.Second, Namespace: os.Args[2], Name: "older"}
	client := must(config.Connect(ctx, ""))
	map[string]func(*quorate.Client){"tour": tour, "store": store, "compare": compare}[os.Args[1]](client)
	same("close", client.Close(), nil)
	same("the state after close", client.State(), quorate.Closed)
	_, err := client.Counter("sold").Get(ctx)
	fails("a call after close", err, quorate.ErrClientClosed)
	fmt.Println("done")
}

func tour(client *quorate.Client) {
	same("reach", client.Reach(ctx), nil)
	mapAndWatch(client)
	lock(client)
	queue(client)
	workAndTransactions(client.Together("shop"))
	for client.State() != quorate.Connected { // The state is that of the latest ping.
		time.Sleep(10 * time.Millisecond)
	}
}

func mapAndWatch(client *quorate.Client) {
	users := quorate.MapOf[any, any](client, "users", quorate.WithPartitions(1))
	revision := must(users.Put(ctx, "alice", 1, quorate.WithTTL(time.Hour)))
	position := found(users.Position(ctx))
	events := users.Watch(ctx)
	same("ttl", found(users.TTL(ctx, "alice")) > time.Minute, true)
	same("entry", found(users.Entry(ctx, "alice", quorate.Sequential())).Revision, revision)
	same("put if absent", must(users.PutIfAbsent(ctx, "alice", 9)), false)
	same("replace", must(users.Replace(ctx, "alice", 2, revision)), true)
	double := func(old any, _ bool) (any, error) { return 2 * old.(int64), nil }
	same("compute", must(users.Compute(ctx, "alice", double)), int64(4))
	same("remove", must(users.Remove(ctx, "alice")), true)
	for _, watch := range []iter.Seq2[quorate.MapEvent[any, any], error]{
		events, users.Watch(ctx, quorate.After(position)),
	} {
		var seen []string
		for event, err := range watch {
			if seen = append(seen, fmt.Sprint(must(event, err).Kind, " ", event.Value)); len(seen) == 3 {
				break
			}
		}
		same("events", seen, []string{"put 2", "put 4", "removed <nil>"})
	}

	many, listed := map[any]any{}, map[any]any{}
	for n := range int64(300) {
		many[n] = fmt.Sprint("user ", n)
	}
	same("put many", users.PutMany(ctx, many), nil)
	for pair, err := range users.Items(ctx) {
		listed[must(pair, err).Key] = pair.Value
	}
	same("items", listed, many)

	_, _, err := quorate.MapOf[any, Order](client, "users").Get(ctx, 7)
	fails("a text as a struct", err, quorate.ErrUnreadable)
	unreadable, _ := errors.AsType[*quorate.Error](err)
	same("its bytes", unreadable.Raw, must(quorate.Marshal("user 7")))
	_, err = client.Counter("users").Increment(ctx)
	fails("a map as a counter", err, quorate.ErrTypeMismatch)
	same("its advice", quorate.RetryOf(err), quorate.RetryNever)
}

func lock(client *quorate.Client) {
	report := client.Lock("report")
	grant := must(report.Acquire(ctx))
	work := grant.Context()
	same("valid", grant.Valid() && grant.Remaining() > 0 && work.Err() == nil, true)
	same("holder", found(report.Holder(work)).Token, grant.Token)
	briefly, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err := report.Acquire(briefly)
	fails("a held lock", err, context.DeadlineExceeded)
	fails("a held lock", err, quorate.ErrCancelled)
	same("release", must(grant.Release()), true)
	fails("a released lease", context.Cause(work), quorate.ErrReleased)

	next := found(report.TryAcquire(ctx))
	same("tokens grow", next.Token > grant.Token, true)
	same("delete", must(report.Delete(ctx)), true)
	<-next.Context().Done()
	fails("a lost lease", next.Err(), quorate.ErrSessionLost)
}

func queue(client *quorate.Client) {
	orders := quorate.QueueOf[any](client, "orders", quorate.WithCapacity(2))
	same("offer many", orders.OfferMany(ctx, []any{"tea", "milk"}), nil)
	_, err := orders.Offer(ctx, "rum")
	fails("a full queue", err, quorate.ErrQueueFull)
	same("its advice", quorate.RetryOf(err), quorate.RetrySafe)
	same("take", must(orders.Take(ctx)), "tea")
	same("poll", found(orders.Poll(ctx)), "milk")
}

func workAndTransactions(shop *quorate.Client) {
	jobs, sold := quorate.WorkQueueOf[any](shop, "jobs"), shop.Counter("sold")
	id := must(jobs.Submit(ctx, "pack", quorate.WithPriority(3)))
	first := must(jobs.Take(ctx))
	same("task", []any{first.ID, first.Priority, must(first.Value())}, []any{id, int64(3), "pack"})
	same("release a task", must(first.Release()), true)

	task := must(jobs.Take(ctx, quorate.WithTimeLimit(time.Hour)))
	same("extend", must(task.Extend(ctx, time.Hour)), true)
	err := shop.Transact(ctx, task.Step().Complete(), sold.Step().CompareAndSet(7, 8))
	fails("an unmet step", err, quorate.ErrNotApplied)
	unmet, _ := errors.AsType[*quorate.Error](err)
	same("its index", unmet.Index, int64(1))
	add := sold.Step().Add(2)
	same("transact", shop.Transact(ctx, task.Step().Complete(), add), nil)
	same("its result", must(add.Result()), int64(2))
	same("tasks left", must(jobs.Size(ctx)), int64(0))
}

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

func found[T any](it T, ok bool, err error) T {
	if !must(ok, err) {
		panic("the result is missing")
	}
	return it
}

func same(what string, got, want any) {
	if !reflect.DeepEqual(got, want) {
		fmt.Printf("%s: got %v, want %v\n", what, got, want)
	}
}

func fails(what string, got, want error) {
	if !errors.Is(got, want) {
		fmt.Printf("%s: got %v, want %v\n", what, got, want)
	}
}
