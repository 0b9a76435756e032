package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	dataPrefix   = "data/"
	folders      = 8
	keysInFolder = 12
	smallest     = 16 // So many random bytes are unique.
	medium       = 20_000
	largest      = 1 << 20
	// writerPause is the mean time between two calls of a writer.
	writerPause = 200 * time.Millisecond
)

func folderName(folder int) string   { return fmt.Sprintf("%s%d/", dataPrefix, folder) }
func keyName(folder, key int) string { return fmt.Sprintf("%s%02d", folderName(folder), key) }

// tally counts what writers have done.
type tally struct {
	answered, unknown, bytes atomic.Int64
}

// writer changes keys at random, and tells the history what it sends and what the answers say.
type writer struct {
	client  *clientv3.Client
	history *history
	tally   *tally
	source  *rand.ChaCha8
	random  *rand.Rand
}

func newWriter(client *clientv3.Client, h *history, t *tally, seed uint64, number int) *writer {
	key := [32]byte{byte(number)}
	binary.BigEndian.PutUint64(key[1:], seed)
	source := rand.NewChaCha8(key)
	return &writer{client, h, t, source, rand.New(source)}
}

func (w *writer) run() {
	for {
		time.Sleep(time.Duration(w.random.Int64N(int64(2 * writerPause))))
		folder := w.random.IntN(folders)
		// The last keys of a folder seldom change.
		key := keyName(folder, min(w.random.IntN(keysInFolder), w.random.IntN(keysInFolder)))
		switch choice := w.random.IntN(100); {
		case choice < 1:
			w.put(largest, key)
		case choice < 2:
			w.put(medium+w.random.IntN(largest-medium), key)
		case choice < 3:
			w.fill(folder)
		case choice < 4:
			w.delete(folderName(folder), clientv3.WithPrefix())
		case choice < 5:
			w.read(folder)
		case choice < 15:
			w.delete(key)
		case choice < 25:
			w.put(medium, key)
		default:
			w.put(smallest+w.random.IntN(500), key)
		}
	}
}

func (w *writer) value(size int) []byte {
	value := make([]byte, size)
	w.source.Read(value)
	return value
}

// put gives keys new values, in one revision.
func (w *writer) put(size int, keys ...string) {
	steps, values := []clientv3.Op{}, []fingerprint{}
	for _, key := range keys {
		value := w.value(size)
		steps, values = append(steps, clientv3.OpPut(key, string(value))), append(values, w.history.send(key, value))
	}
	w.tally.bytes.Add(int64(size * len(keys)))
	w.count(attempt("put "+keys[0], func(ctx context.Context) error {
		if len(steps) > 1 {
			answer, err := w.client.Txn(ctx).Then(steps...).Commit()
			if err == nil {
				w.history.answer(answer.Header.Revision, values)
			}
			return err
		}
		answer, err := w.client.Do(ctx, steps[0])
		if err == nil {
			w.history.answer(answer.Put().Header.Revision, values)
		}
		return err
	}))
}

func (w *writer) fill(folder int) {
	keys := []string{}
	for key := range keysInFolder {
		keys = append(keys, keyName(folder, key))
	}
	w.put(medium, keys...)
}

func (w *writer) delete(key string, options ...clientv3.OpOption) {
	w.count(attempt("delete "+key, func(ctx context.Context) error {
		answer, err := w.client.Delete(ctx, key, options...)
		if err == nil && answer.Deleted > 0 {
			w.history.answer(answer.Header.Revision, make([]fingerprint, answer.Deleted))
		}
		return err
	}))
}

// read reads the present, which no compaction may refuse.
func (w *writer) read(folder int) {
	attempt("read "+folderName(folder), func(ctx context.Context) error {
		_, err := w.client.Get(ctx, folderName(folder), clientv3.WithPrefix())
		return err
	})
}

func (w *writer) count(isAnswered bool) {
	if isAnswered {
		w.tally.answered.Add(1)
	} else {
		w.tally.unknown.Add(1)
	}
}
