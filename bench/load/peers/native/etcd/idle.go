package main

import (
	"context"
	"fmt"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// watchIdly lets clients, spread over the endpoints, watch a key that never changes. It works as bench.runs.idle.
func watchIdly(ctx context.Context, s shape) error {
	ended := make(chan error, s.idle+1)
	for number := range s.idle {
		own, err := connectTo(s, number)
		if err != nil {
			return err
		}
		defer own.Close()
		answers := own.Watch(ctx, "bench/quiet", clientv3.WithCreatedNotify())
		if first := <-answers; !first.Created || first.Err() != nil {
			return fmt.Errorf("client %d cannot watch: %v", number, first.Err())
		}
		go func() {
			var last clientv3.WatchResponse
			for last = range answers {
			}
			ended <- fmt.Errorf("a watch ended: %v", last.Err())
		}()
	}
	fmt.Println("watching")
	go func() {
		os.Stdin.Read(make([]byte, 1)) // The harness writes nothing, so any result means that it is gone.
		ended <- fmt.Errorf("the parent process has exited")
	}()
	return <-ended
}
