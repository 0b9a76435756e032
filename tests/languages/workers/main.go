// Workers in Go. Each argument names a queue: FORM WAY NUMBER.
package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"quorate"
)

func handle(ctx context.Context, task *quorate.Task[int], way string) error {
	_, err := task.Value() // The bad task is no number.
	switch {
	case err == nil || way == "unreadable":
		return err
	case way == "panic":
		panic(way)
	case way == "limit":
		<-ctx.Done()
	}
	return errors.New(way)
}

func work(ctx context.Context, jobs quorate.WorkQueue[int], form, way string) {
	if form == "serve" {
		var limit quorate.Option
		if way == "limit" {
			limit = quorate.WithTimeLimit(3 * time.Second)
		}
		panic(jobs.Serve(ctx, func(ctx context.Context, task *quorate.Task[int]) error {
			return handle(ctx, task, way)
		}, limit))
	}
	for task, err := range jobs.Work(ctx) {
		if err != nil {
			panic(err)
		} else if err = handle(ctx, task, way); err == nil {
			task.Complete(ctx)
		} else if form == "loop" {
			task.Fail(ctx, quorate.WithError(err.Error()))
		} else {
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func main() {
	ctx := context.Background()
	client, err := quorate.Connect(ctx, "")
	if err != nil {
		panic(err)
	}
	for _, name := range os.Args[1:] {
		words := strings.Fields(name)
		go work(ctx, quorate.WorkQueueOf[int](client, name), words[0], words[1])
	}
	select {}
}
