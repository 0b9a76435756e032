// Completes a task under a lock, together with its results, for tests/languages/test_transactions_across.py.
package main

import (
	"context"
	"errors"
	"fmt"

	"quorate"
)

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

func report(err error) {
	var own *quorate.Error
	if errors.Is(err, quorate.ErrNotApplied) && errors.As(err, &own) {
		if own.Cause == nil {
			fmt.Println("not applied", own.Index)
		} else {
			fmt.Println("failed", own.Index)
		}
	} else if errors.Is(err, quorate.ErrInvalidArgument) {
		fmt.Println("invalid")
	} else {
		fmt.Println(must("applied", err))
	}
}

func main() {
	ctx := context.Background()
	client := must(quorate.Config{}.Connect(ctx, ""))
	defer client.Close()
	accounts := quorate.MapOf[string, int](client, "accounts").Step()
	count := client.Together("shop").Counter("done").Step().Increment()
	grant := must(client.Lock("billing").Acquire(ctx))
	task := must(quorate.WorkQueueOf[int](client, "jobs").Take(ctx))
	transfer := func(old int) []quorate.AnyStep {
		return []quorate.AnyStep{
			grant.Step().Check(), task.Step().Complete(),
			accounts.CompareAndSet("alice", old, 7), accounts.Put("bob", 3), count,
		}
	}

	err := client.TransactAcrossGroups(ctx, transfer(9)...)
	fmt.Println(task.Valid())
	report(err)
	report(client.Transact(ctx, accounts.Put("bob", 0), count))
	report(client.TransactAcrossGroups(ctx, transfer(10)...))
	fmt.Println(must(count.Result()), task.Valid())
	report(client.TransactAcrossGroups(ctx, grant.Step().Release(), count))
	report(client.TransactAcrossGroups(ctx, accounts.Put("bob", 0), grant.Step().Check()))

	texts := quorate.MapOf[string, string](client, "texts")
	ranks := quorate.SortedMapOf[string, int](client, "ranks").Step()
	mode := quorate.ValueOf[int](client, "mode").Step()
	must(texts.Put(ctx, "a", "text"))
	entry, _, err := texts.Entry(ctx, "a")
	fmt.Println(must(texts.Check(ctx, "a", must(entry, err).Revision)), must(texts.Check(ctx, "a", 0)))
	unchanged := texts.Step().Check("a", entry.Revision)
	report(client.TransactAcrossGroups(ctx, unchanged, ranks.Check("a", 0), mode.Check(0), mode.Set(1)))
	report(client.TransactAcrossGroups(ctx, count, unchanged, mode.Check(0)))
	report(client.Transact(ctx, ranks.Check("a", 1)))
	report(client.Transact(ctx, unchanged, texts.Step().Increment("a")))
}
