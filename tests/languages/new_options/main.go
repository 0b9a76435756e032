// Uses options that change a call's effect, and prints the outcomes for tests/compat/test_former_proxy.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"quorate"
)

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

func report(_ any, err error) {
	if errors.Is(err, quorate.ErrUpgradeNeeded) {
		fmt.Println("refused")
	} else {
		fmt.Println(must("applied", err))
	}
}

func main() {
	ctx := context.Background()
	client := must(quorate.Config{}.Connect(ctx, ""))
	defer client.Close()
	m, ttl := quorate.MapOf[string, any](client, "m", quorate.WithPinned()), quorate.WithTTL(time.Hour)
	must(m.Put(ctx, "old", []int{1}, ttl))
	report(m.Increment(ctx, "single", ttl))
	report(m.CompareAndSet(ctx, "old", []int{1}, 2, quorate.WithKeepLifetime()))
	report(nil, m.PutMany(ctx, map[string]any{"many": 1}, quorate.WithSession()))
	report(nil, client.Transact(ctx, m.Step().Increment("step", ttl), m.Step().Put("other", 1)))
	fmt.Println(must(m.Size(ctx)))

	jobs := quorate.WorkQueueOf[int](client, "jobs", quorate.WithAttempts(1))
	must(jobs.Submit(ctx, 1))
	must(must(jobs.Take(ctx)).Fail(ctx, quorate.WithError("caf\xe9"+strings.Repeat("x", 3<<20))))
	must(jobs.Submit(ctx, 2))
	defer func() { fmt.Println(recover()) }()
	for range jobs.Work(ctx) {
		panic("boom")
	}
}
