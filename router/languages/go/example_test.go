package quorate_test

import (
	"context"
	"fmt"

	"quorate"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func ExampleMap_Watch() {
	ctx := context.Background()
	client := must(quorate.Connect(ctx, "")) // QUORATE_URL
	defer client.Close()
	type User struct{ Age int }
	users := quorate.MapOf[string, User](client, "users")
	events := users.Watch(ctx)
	must(users.Put(ctx, "alice", User{3}))
	for event, err := range events {
		fmt.Println(event.Kind, event.Key, event.Value, err)
		break
	}
	// Output: put alice {3} <nil>
}

func ExampleLock() {
	ctx := context.Background()
	client := must(quorate.Connect(ctx, ""))
	defer client.Close()
	grant := must(client.Lock("report").Acquire(ctx))
	work := grant.Context() // This context ends before anyone else gets the lock.
	fmt.Println(work.Err(), must(grant.Release()), context.Cause(work))
	// Output: <nil> true quorate: Released
}

func ExampleClient_TransactAcrossGroups() {
	ctx := context.Background()
	client := must(quorate.Connect(ctx, ""))
	defer client.Close()
	grant := must(client.Lock("billing").Acquire(ctx))
	defer grant.Release()
	count := client.Counter("invoices").Step().Increment()
	err := client.TransactAcrossGroups(ctx, grant.Step().Check(), count)
	fmt.Println(err, must(count.Result()))
	// Output: <nil> 1
}

func ExampleClient_Transact() {
	ctx := context.Background()
	client := must(quorate.Connect(ctx, ""))
	defer client.Close()
	shop := client.Together("shop")
	count := shop.Counter("sold").Step().Add(2)
	err := shop.Transact(ctx, quorate.QueueOf[string](shop, "orders").Step().Offer("tea"), count)
	fmt.Println(err, must(count.Result()))
	// Output: <nil> 2
}
