package main

import (
	"context"
	"fmt"
	"math/rand"
	"slices"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	prefix  = "bench/entries/"
	counter = "bench/count"
)

// call is what a caller repeats.
type call func(context.Context) error

// maker makes the call of a caller.
type maker func(ctx context.Context, client *clientv3.Client, s shape, caller int) (call, error)

var workloads = map[string]maker{
	"write":           writes,
	"read":            reads(),
	"read-sequential": reads(clientv3.WithSerializable()),
	"mixed":           mixed,
	"counter":         increments,
	"lock":            locks(func(caller int) int { return caller }),
	"lock-contended":  locks(func(int) int { return 0 }),
	"sessions":        sessions,
	"transfer":        transfers,
	"transfer-pinned": transfers,
}

// special has the workloads that are more than repeated calls.
var special = map[string]func(context.Context, *clientv3.Client, shape) (load, error){
	"fanout":   fanout,
	"election": election,
}

func names() []string {
	found := []string{}
	for name := range workloads {
		found = append(found, name)
	}
	for name := range special {
		found = append(found, name)
	}
	slices.Sort(found)
	return found
}

// prepare writes every key once, in transactions of 100 operations.
func prepare(ctx context.Context, client *clientv3.Client, s shape) error {
	batch := max(1, min(100, 1_000_000/(s.valueBytes+64)))
	value := s.nextValue
	if s.workload == "transfer" || s.workload == "transfer-pinned" {
		value = func() string { return "0" }
	}
	for low := 0; low < s.keys; low += batch {
		puts := []clientv3.Op{}
		for n := low; n < min(low+batch, s.keys); n++ {
			puts = append(puts, clientv3.OpPut(key(n), value()))
		}
		if _, err := client.Txn(ctx).Then(puts...).Commit(); err != nil {
			return err
		}
	}
	_, err := client.Put(ctx, counter, "0")
	return err
}

func key(n int) string {
	return fmt.Sprintf("%skey%06d", prefix, n)
}

func writes(_ context.Context, client *clientv3.Client, s shape, caller int) (call, error) {
	draw := rand.New(rand.NewSource(int64(caller)))
	return func(ctx context.Context) error {
		_, err := client.Put(ctx, key(s.nextKey(draw)), s.nextValue())
		return err
	}, nil
}

func reads(options ...clientv3.OpOption) maker {
	return func(_ context.Context, client *clientv3.Client, s shape, caller int) (call, error) {
		draw := rand.New(rand.NewSource(int64(caller)))
		return func(ctx context.Context) error {
			found, err := client.Get(ctx, key(s.nextKey(draw)), options...)
			if err == nil && len(found.Kvs) != 1 {
				return fmt.Errorf("a key that was written is not there")
			}
			return err
		}, nil
	}
}

// mixed reads or writes, by the share of reads.
func mixed(ctx context.Context, client *clientv3.Client, s shape, caller int) (call, error) {
	write, _ := writes(ctx, client, s, caller)
	read, _ := reads()(ctx, client, s, caller+s.callers)
	draw := rand.New(rand.NewSource(int64(caller + 2*s.callers)))
	return func(ctx context.Context) error {
		if draw.Float64() >= s.readShare {
			setKind(ctx, "write")
			return write(ctx)
		}
		setKind(ctx, "read")
		return read(ctx)
	}, nil
}

// increments adds one to a shared counter. etcd has no such command, so its client repeats a transaction until it
// succeeds.
func increments(_ context.Context, client *clientv3.Client, _ shape, _ int) (call, error) {
	return func(ctx context.Context) error {
		_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
			count, err := strconv.Atoi(stm.Get(counter))
			if err != nil {
				return err
			}
			stm.Put(counter, strconv.Itoa(count+1))
			return nil
		}, concurrency.WithAbortContext(ctx))
		return err
	}, nil
}

// transfers moves 1 between two keys. One request reads both balances. A failed comparison returns the new ones, so
// a retry needs no read.
func transfers(_ context.Context, client *clientv3.Client, s shape, caller int) (call, error) {
	if s.keys < 2 {
		return nil, fmt.Errorf("-keys %d: a transfer needs two keys; choose at least 2", s.keys)
	}
	draw := rand.New(rand.NewSource(int64(caller)))
	return func(ctx context.Context) error {
		payer := draw.Intn(s.keys)
		payee := (payer + 1 + draw.Intn(s.keys-1)) % s.keys
		gets := []clientv3.Op{clientv3.OpGet(key(payer)), clientv3.OpGet(key(payee))}
		found, err := client.Txn(ctx).Then(gets...).Commit()
		for err == nil {
			found, err = tryTransfer(client.Txn(ctx), found, gets)
			if err == nil && found.Succeeded {
				break
			}
		}
		return err
	}, nil
}

// tryTransfer moves 1 if both balances are still those in read. Otherwise it runs gets.
func tryTransfer(txn clientv3.Txn, read *clientv3.TxnResponse, gets []clientv3.Op) (*clientv3.TxnResponse, error) {
	var unchanged []clientv3.Cmp
	var puts []clientv3.Op
	for at, change := range []int{-1, 1} {
		found := read.Responses[at].GetResponseRange().Kvs
		if len(found) != 1 {
			return nil, fmt.Errorf("a key that was written is not there")
		}
		name, value := string(found[0].Key), string(found[0].Value)
		balance, err := strconv.Atoi(value)
		if err != nil {
			return nil, err
		}
		unchanged = append(unchanged, clientv3.Compare(clientv3.Value(name), "=", value))
		puts = append(puts, clientv3.OpPut(name, strconv.Itoa(balance+change)))
	}
	return txn.If(unchanged...).Then(puts...).Else(gets...).Commit()
}

// locks acquires and releases a lock by etcd's recipe, with a session for each caller.
func locks(number func(caller int) int) maker {
	return func(ctx context.Context, client *clientv3.Client, s shape, caller int) (call, error) {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(60), concurrency.WithContext(ctx))
		if err != nil {
			return nil, err
		}
		mutex := concurrency.NewMutex(session, fmt.Sprintf("bench/lock-%d", number(caller)))
		return func(ctx context.Context) error {
			if err := mutex.Lock(ctx); err != nil {
				return err
			}
			return mutex.Unlock(ctx)
		}, nil
	}
}
