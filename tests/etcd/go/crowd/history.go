package main

import (
	"hash/maphash"
	"log"
	"slices"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

var hashSeed = maphash.MakeSeed()

// fingerprint stands for a value. That of a deleted key is 0.
type fingerprint uint64

func fingerprintOf(value []byte) fingerprint {
	if len(value) == 0 {
		return 0
	}
	return fingerprint(maphash.Bytes(hashSeed, value))
}

// entry is the state of a key. A deleted key has only a revision.
type entry struct {
	revision, created, version int64
	value                      fingerprint
}

func entryOf(found *mvccpb.KeyValue) entry {
	if found == nil {
		return entry{}
	}
	return entry{found.ModRevision, found.CreateRevision, found.Version, fingerprintOf(found.Value)}
}

// change is an event of a watch.
type change struct {
	key         string
	now, former entry
}

// history works out what has happened from the events of a watch of all keys. It does not trust that watch: no
// revision and no version may be missing, and each value must come from one write. That also covers writes whose
// outcome is unknown.
type history struct {
	revision int64
	keys     map[string]entry
	values   map[int64][]fingerprint // What each revision has written.

	writers  sync.Mutex
	sent     map[fingerprint]string  // The keys of values that were sent, and have not appeared yet.
	answered map[int64][]fingerprint // What revisions must have written, by the answers that are not checked yet.
}

func newHistory(revision int64, present []*mvccpb.KeyValue) *history {
	h := &history{
		revision: revision, keys: map[string]entry{}, values: map[int64][]fingerprint{},
		sent: map[fingerprint]string{}, answered: map[int64][]fingerprint{},
	}
	for _, one := range present {
		h.keys[string(one.Key)] = entryOf(one)
	}
	return h
}

// send notes a value before a writer sends it. No two values are equal.
func (h *history) send(key string, value []byte) fingerprint {
	mark := fingerprintOf(value)
	h.writers.Lock()
	defer h.writers.Unlock()
	h.sent[mark] = key
	return mark
}

// answer notes a write that has succeeded.
func (h *history) answer(revision int64, values []fingerprint) {
	h.writers.Lock()
	defer h.writers.Unlock()
	if _, isTaken := h.answered[revision]; isTaken {
		log.Fatalf("two writes were answered with revision %d", revision)
	}
	h.answered[revision] = values
}

// extend takes the next events, up to a revision. It returns them with the true former state of each key.
func (h *history) extend(seen []change, revision int64) []change {
	h.writers.Lock()
	defer h.writers.Unlock()
	changes := make([]change, len(seen))
	for at, one := range seen {
		changes[at] = change{one.key, one.now, h.keys[one.key]}
		h.apply(changes[at])
	}
	if h.revision != revision {
		log.Fatalf("the watch of all keys lacks revisions %d to %d", h.revision+1, revision)
	}
	for at, values := range h.answered {
		if at > revision {
			continue
		}
		if !slices.Equal(values, h.values[at]) {
			log.Fatalf("revision %d wrote the values %v, but the watch of all keys has %v", at, values, h.values[at])
		}
		delete(h.answered, at)
	}
	return changes
}

func (h *history) apply(one change) {
	now, former := one.now, one.former
	if now.revision > h.revision+1 {
		log.Fatalf("the watch of all keys lacks revisions %d to %d", h.revision+1, now.revision-1)
	}
	h.revision = now.revision
	h.values[now.revision] = append(h.values[now.revision], now.value)
	if now.version == 0 {
		if former.version == 0 {
			log.Fatalf("revision %d deletes %s, which does not exist", now.revision, one.key)
		}
		delete(h.keys, one.key)
		return
	}
	created := former.created
	if former.version == 0 {
		created = now.revision
	}
	if now.version != former.version+1 || now.created != created {
		log.Fatalf("an event of %s is missing or repeated: %+v follows %+v", one.key, now, former)
	}
	if h.sent[now.value] != one.key {
		log.Fatalf("revision %d gives %s a value that was not sent, or that it had before", now.revision, one.key)
	}
	delete(h.sent, now.value)
	h.keys[one.key] = now
}

// compare checks that the events lead to the keys that a read of the same revision has found, without their values.
func (h *history) compare(present []*mvccpb.KeyValue) {
	for _, one := range present {
		known := h.keys[string(one.Key)]
		known.value = 0
		if found := entryOf(one); found != known {
			log.Fatalf("at revision %d, %s is %+v, but events lead to %+v", h.revision, one.Key, found, known)
		}
	}
	if len(present) != len(h.keys) {
		log.Fatalf("revision %d has %d keys, but events lead to %d", h.revision, len(present), len(h.keys))
	}
}
