package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const (
	sessionSeconds = 10 // As bench.fleet.checks.SESSION_SECONDS.
	atOnce         = 64
	acquireTries   = 3
	// etcd may drop a call that reaches a server without a leader, so a check is repeated after this time.
	checkTimeout = 5 * time.Second
	checkPause   = 50 * time.Millisecond
)

// checked is bench.fleet.checks.Checked.
type checked struct {
	Seconds []float64 `json:"seconds"`
	Lost    int       `json:"lost"`
	Errors  int       `json:"errors"`
}

// holder is a client that knows all endpoints, and holds one lock.
type holder struct {
	session *concurrency.Session
	mutex   *concurrency.Mutex
	// failures counts the failed calls that no check has reported yet.
	failures int
}

func (h *holder) acquire(ctx context.Context, target, name string) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(target, ","), Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	// A write times out if the leader changes. Locking again with the same session is safe.
	for ; h.failures < acquireTries; h.failures++ {
		if h.session == nil {
			if h.session, err = concurrency.NewSession(client, concurrency.WithTTL(sessionSeconds)); err != nil {
				continue
			}
			h.mutex = concurrency.NewMutex(h.session, name)
		}
		if err = h.mutex.Lock(ctx); err == nil {
			break
		}
	}
	return err
}

// check reads the lock linearizably until it gets an answer. A lock is lost if the client or etcd says so.
func (h *holder) check(ctx context.Context) (lost bool, failures int) {
	failures, h.failures = h.failures, 0
	for ; ; failures++ {
		bounded, cancel := context.WithTimeout(ctx, checkTimeout)
		found, err := h.session.Client().Get(bounded, h.mutex.Key())
		cancel()
		if err == nil {
			select {
			case <-h.session.Done():
				return true, failures
			default:
				return len(found.Kvs) == 0, failures
			}
		}
		time.Sleep(checkPause)
	}
}

func acquireAll(ctx context.Context, s shape) ([]holder, error) {
	holders := make([]holder, s.clients)
	turns, done := make(chan struct{}, atOnce), make(chan error, s.clients)
	for number := range holders {
		go func() {
			turns <- struct{}{}
			done <- holders[number].acquire(ctx, s.target, fmt.Sprint(s.holders, number))
			<-turns
		}()
	}
	for range holders {
		if err := <-done; err != nil {
			return nil, fmt.Errorf("a client cannot acquire its lock: %w", err)
		}
	}
	return holders, nil
}

func checkAll(ctx context.Context, holders []holder) checked {
	var found checked
	var guard sync.Mutex
	var group sync.WaitGroup
	began, turns := time.Now(), make(chan struct{}, atOnce)
	for number := range holders {
		group.Go(func() {
			turns <- struct{}{}
			lost, failures := holders[number].check(ctx)
			<-turns
			guard.Lock()
			defer guard.Unlock()
			found.Seconds = append(found.Seconds, time.Since(began).Seconds())
			found.Errors += failures
			if lost {
				found.Lost++
			}
		})
	}
	group.Wait()
	return found
}

// hold is a process of lock holders, as bench.fleet.checks describes it.
func hold(ctx context.Context, s shape) error {
	if s.target == "" || s.clients < 1 {
		return fmt.Errorf("-target is needed, and -clients above 0")
	}
	asked, ended := make(chan struct{}, 1), make(chan error, 2)
	go func() {
		lines := bufio.NewScanner(os.Stdin)
		for lines.Scan() {
			asked <- struct{}{}
		}
		ended <- lines.Err()
	}()
	go func() {
		holders, err := acquireAll(ctx, s)
		for err == nil {
			<-asked
			err = json.NewEncoder(os.Stdout).Encode(checkAll(ctx, holders))
		}
		ended <- err
	}()
	return <-ended
}
