package main

import (
	"context"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	leaseSeconds = 10
	leasedPrefix = "leased/"
	granters     = 64
)

// keptLeases are leases with one key each, which one stream renews.
type keptLeases struct {
	calls    *clientv3.Client
	granted  atomic.Int64
	renewals atomic.Int64
	longest  atomic.Int64  // The longest time between two renewals of a lease.
	member   atomic.Uint64 // The member that answered the last renewal.
}

// keepLeases returns when all leases have their keys.
func keepLeases(streams, calls *clientv3.Client, count int) *keptLeases {
	l := &keptLeases{calls: calls}
	var granting sync.WaitGroup
	for first := range granters {
		granting.Go(func() {
			for number := first; number < count; number += granters {
				l.grant(streams, fmt.Sprint(leasedPrefix, number))
			}
		})
	}
	granting.Wait()
	return l
}

func (l *keptLeases) grant(streams *clientv3.Client, key string) {
	lease := insist("grant a lease", func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		return l.calls.Grant(ctx, leaseSeconds)
	})
	l.granted.Add(1)
	answers, err := streams.KeepAlive(context.Background(), lease.ID)
	if err != nil {
		log.Fatalf("cannot renew the lease of %s: %v", key, err)
	}
	go l.follow(key, answers)
	insist("put "+key, func(ctx context.Context) (*clientv3.PutResponse, error) {
		return l.calls.Put(ctx, key, "", clientv3.WithLease(lease.ID))
	})
}

// follow reads the answers to a lease's renewals. The client ends them if the lease is gone, or if no answer comes
// within its time to live. A program loses its session either way.
func (l *keptLeases) follow(key string, answers <-chan *clientv3.LeaseKeepAliveResponse) {
	last := time.Now()
	for answer := range answers {
		l.renewals.Add(1)
		l.member.Store(answer.MemberId)
		gap := int64(time.Since(last))
		for known := l.longest.Load(); gap > known && !l.longest.CompareAndSwap(known, gap); {
			known = l.longest.Load()
		}
		last = time.Now()
	}
	silence := time.Since(last)
	if silence < leaseSeconds*time.Second {
		log.Fatalf("the lease of %s has ended %.1f s after a renewal (%v)", key, silence.Seconds(), l)
	}
	log.Fatalf("the lease of %s is lost: no renewal was answered for %.1f s (%v)", key, silence.Seconds(), l)
}

// check checks that each lease still has its key.
func (l *keptLeases) check() string {
	found := insist("count the keys of leases", func(ctx context.Context) (*clientv3.GetResponse, error) {
		return l.calls.Get(ctx, leasedPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	})
	if found.Count != l.granted.Load() {
		log.Fatalf("only %d of %d renewed leases have their keys", found.Count, l.granted.Load())
	}
	return l.String()
}

func (l *keptLeases) String() string {
	longest := time.Duration(l.longest.Load()).Seconds()
	return fmt.Sprintf("%d leases, %d renewals at most %.1f s apart", l.granted.Load(), l.renewals.Load(), longest)
}
