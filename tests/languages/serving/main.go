// The Go program of test_serving.py. Each argument is "produce", or names a queue to serve: NAME CONCURRENCY.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"quorate"
)

type receipt struct {
	Status int `json:"status"`
}

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

func serve(ctx context.Context, client *quorate.Client, name string) {
	concurrency := must(strconv.Atoi(strings.Fields(name)[1]))
	var all sync.WaitGroup
	all.Add(concurrency)
	handle := func(ctx context.Context, task *quorate.Task[string]) error {
		fmt.Printf("%s: starts %d %d %s/%s\n", name, task.ID, task.Token, task.Lane, task.Sequence)
		switch must(task.Value()) {
		case "meet":
			all.Done()
			all.Wait()
		case "fail":
			return errors.New("boom")
		case "exit":
			runtime.Goexit()
		case "result":
			_, err := task.Complete(ctx, quorate.WithResult(receipt{201}))
			return err
		case "snooze":
			_, err := task.Release(quorate.WithDelay(time.Hour))
			return err
		case "hang":
			<-ctx.Done()
			fmt.Printf("%s: cancelled %d\n", name, task.ID)
			fallthrough
		case "wait":
			return client.Latch(name + " gate").Wait(context.Background())
		}
		return nil
	}
	jobs := quorate.WorkQueueOf[string](client, name)
	must(0, jobs.Serve(ctx, handle, quorate.WithConcurrency(concurrency), quorate.WithRetryIn(time.Millisecond)))
}

func produce(ctx context.Context, jobs quorate.WorkQueue[string]) {
	keep := quorate.WithKeepResult(time.Hour)
	must(0, jobs.Pause(ctx))
	must(0, jobs.SetLaneLimits(ctx, quorate.WithLane("acme"), quorate.WithRunning(2)))
	good := must(jobs.Submit(ctx, "result", quorate.WithLane("acme"), quorate.WithSequence("s"), keep))
	bad := must(jobs.Submit(ctx, "fail", quorate.WithSequence("s"), keep))
	stats := must(jobs.Stats(ctx))
	fmt.Println("produce:", stats.Paused, stats.Ready, stats.Blocked)
	fmt.Println("produce:", *must(jobs.LaneLimits(ctx, quorate.WithLane("acme"))).Running)
	must(0, jobs.Resume(ctx))
	fmt.Println("produce:", must(jobs.ResultAs[receipt](ctx, good)).Status)
	_, err := jobs.Result(ctx, bad)
	fmt.Println("produce:", errors.Is(err, quorate.ErrTaskFailed) && strings.Contains(err.Error(), "boom"))
	_, err = jobs.Result(ctx, 999)
	fmt.Println("produce:", errors.Is(err, quorate.ErrNotFound))
	fmt.Println("produce:", errors.Is(jobs.Serve(ctx, nil, quorate.WithConcurrency(0)), quorate.ErrInvalidArgument))
}

func main() {
	ctx, stop := context.WithCancel(context.Background())
	// A removed task must end with its handler, and not only with this timeout.
	client := must(quorate.Config{SessionTimeout: 10 * time.Minute}.Connect(ctx, ""))
	var workers sync.WaitGroup
	for _, name := range os.Args[1:] {
		if name == "produce" {
			go produce(ctx, quorate.WorkQueueOf[string](client, "produced 2"))
		} else {
			workers.Go(func() { serve(ctx, client, name) })
		}
	}
	io.ReadAll(os.Stdin)
	stop()
	fmt.Println("main: stopping")
	workers.Wait()
}
