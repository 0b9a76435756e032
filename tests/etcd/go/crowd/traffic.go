package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	writers         = 4
	compactionPause = 2 * time.Second
)

// traffic is writers, the watches that follow them, and compactions.
type traffic struct {
	calls       *clientv3.Client
	history     *history
	watches     *watchSet
	own         *writer // Writes during checks.
	tally       tally
	compactions atomic.Int64
	overtaken   int64 // The last revision that was compacted without waiting for the watches.
	events      int
}

func startTraffic(streams, calls *clientv3.Client, seed uint64) *traffic {
	t := &traffic{calls: calls}
	present := t.present()
	t.history = newHistory(present.Header.Revision, present.Kvs)
	t.watches = startWatches(streams, present.Header.Revision)
	t.own = newWriter(calls, t.history, &t.tally, seed, writers)
	for number := range writers {
		go newWriter(calls, t.history, &t.tally, seed, number).run()
	}
	go t.compactBehindWatches()
	return t
}

// present reads all keys, without their values.
func (t *traffic) present() *clientv3.GetResponse {
	return insist("read all keys", func(ctx context.Context) (*clientv3.GetResponse, error) {
		return t.calls.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	})
}

// compactBehindWatches compacts all that every watch has, also while nodes are lost. More would end a watch of etcd,
// too: the watch is behind while its node is frozen, and it resumes from its position when its node is killed.
func (t *traffic) compactBehindWatches() {
	for range time.Tick(compactionPause) {
		_, position := t.watches.slowest()
		attempt("compact", func(ctx context.Context) error { return t.compact(ctx, position) })
		t.watches.askProgress()
	}
}

func (t *traffic) compact(ctx context.Context, revision int64) error {
	_, err := t.calls.Compact(ctx, revision)
	if err == nil {
		t.compactions.Add(1)
	} else if errors.Is(err, rpctypes.ErrCompacted) {
		return nil // Another compaction came first, or nothing has changed since the last one.
	}
	return err
}

// advance makes a revision, and returns it.
func (t *traffic) advance(ctx context.Context) (int64, error) {
	key, value := keyName(0, 0), t.own.value(medium)
	mark := t.history.send(key, value)
	answer, err := t.calls.Put(ctx, key, string(value))
	if err != nil {
		return 0, err
	}
	t.history.answer(answer.Header.Revision, []fingerprint{mark})
	return answer.Header.Revision, nil
}

// check compares all watches with the history, up to the present. Then they are up to date, and have to survive a
// compaction of the latest revision, whose events are still on their way. The writers go on meanwhile.
func (t *traffic) check() string {
	insist("write", t.advance) // Only a watch that works now reaches this revision.
	present := t.present()
	revision := present.Header.Revision
	t.watches.reach(revision)
	var changes []change
	for number, w := range t.watches.all {
		seen := w.take(revision)
		if number == 0 {
			changes = t.history.extend(seen, revision)
			t.history.compare(present.Kvs)
		}
		w.compare(seen, changes, t.overtaken)
		t.events += len(seen)
	}

	t.overtaken = insist("compact the latest revision", func(ctx context.Context) (int64, error) {
		latest, err := t.advance(ctx)
		if err != nil {
			return 0, err
		}
		return latest, t.compact(ctx, latest)
	})
	t.watches.reach(t.overtaken)
	return fmt.Sprintf(
		"%d watches, %d events of %d writes (%d more unanswered, %d MB), %d compactions", len(t.watches.all), t.events,
		t.tally.answered.Load(), t.tally.unknown.Load(), t.tally.bytes.Load()/1e6, t.compactions.Load(),
	)
}
