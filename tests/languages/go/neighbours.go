// Runs the scenario that its argument names, as java/Neighbours.java does. See test_surroundings.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"quorate"
)

type User struct {
	Name string `json:"name"`
	Age  int    `json:"age"`
}

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

func holds(facts ...bool) {
	if slices.Contains(facts, false) {
		panic(slices.Index(facts, false))
	}
}

func main() {
	ctx := context.Background()
	client := must(quorate.Config{Namespace: os.Args[1]}.Connect(ctx, ""))
	defer client.Close()
	all := map[string]func(context.Context, *quorate.Client){"works": works, "forms": forms, "reach": reach}
	all[os.Args[1]](ctx, client)
}

func reach(ctx context.Context, client *quorate.Client) {
	fmt.Println("ready")
	must(io.ReadAll(os.Stdin))
	holds(errors.Is(client.Reach(ctx), quorate.ErrUnavailable))
}

func works(ctx context.Context, client *quorate.Client) {
	defer must(client.Lock("lock").Acquire(ctx)).Release()
	value := quorate.ValueOf[User](client, "value")
	for age := range 6 {
		events := value.Watch(ctx)
		must(value.Set(ctx, User{Age: age, Name: string(make([]byte, 500_000))}))
		for event, err := range events {
			holds(must(event, err).Value.Age == age)
			break
		}
	}
}

func forms(ctx context.Context, client *quorate.Client) {
	ann, bob := User{Name: "ann"}, User{Name: "bob"}
	users := quorate.MapOf[string, User](client, "map", quorate.WithPinned())
	value := quorate.ValueOf[User](client, "value")
	list, kv := quorate.ListOf[User](client, "list"), quorate.KVOf[string, User](client, "kv")
	texts := quorate.MapOf[string, string](client, "plain")
	anything := quorate.MapOf[string, any](client, "plain")
	index, _, err := list.Index(ctx, ann, quorate.WithStart(1))
	checks := []quorate.Check[string, User]{{Key: "a", Value: &ann}, {Key: "b", Value: &ann}}
	holds(
		!must(users.CompareAndSet(ctx, "a", bob, bob)), !must(users.CompareAndSet(ctx, "none", ann, bob)),
		must(users.CompareAndSet(ctx, "a", ann, bob)), must(users.Remove(ctx, "b", quorate.WithValue(ann))),
		!must(users.Remove(ctx, "c", quorate.WithValue(ann), quorate.WithRevision(1))),
		client.Transact(ctx, users.Step().Put("d", bob), users.Step().CompareAndSet("c", ann, bob)) == nil,
		must(value.CompareAndSet(ctx, ann, bob)), must(index, err) == 2, must(list.Remove(ctx, ann)),
		!must(anything.CompareAndSet(ctx, "null", false, 1)),
		!must(anything.CompareAndSet(ctx, "null", User{}, 1)),
		must(quorate.MapOf[string, int](client, "plain").CompareAndSet(ctx, "null", 0, 1)),
		must(texts.CompareAndSet(ctx, "date", "2030-01-02T00:00:00Z", "")),
		must(kv.Transact(ctx, checks, nil, nil)).Held,
	)
}
