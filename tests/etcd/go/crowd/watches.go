package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const watchCount = 50

// watch is one watch, with the events that are not checked yet.
type watch struct {
	key                 string
	isPrefix, hasFormer bool

	mutex    sync.Mutex
	seen     []change
	position int64 // An event or a progress notice has said that the watch has everything up to this revision.
}

func (w *watch) String() string {
	return fmt.Sprintf("the watch of %q (prefix: %t, prev_kv: %t)", w.key, w.isPrefix, w.hasFormer)
}

func (w *watch) covers(key string) bool {
	return key == w.key || w.isPrefix && strings.HasPrefix(key, w.key)
}

// receive takes a response, and checks its order.
func (w *watch) receive(answer clientv3.WatchResponse) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if err := answer.Err(); err != nil {
		log.Fatalf("%v has ended at revision %d: %v (compacted: %d)", w, w.position, err, answer.CompactRevision)
	}
	if len(answer.Events) == 0 {
		if answer.Header.Revision < w.position {
			log.Fatalf("%v was at revision %d, and is told progress to %d", w, w.position, answer.Header.Revision)
		}
		w.position = answer.Header.Revision
	}
	// The client resumes after the last revision of a response. So a response must have whole revisions.
	earliest := w.position + 1
	for _, event := range answer.Events {
		one := change{string(event.Kv.Key), entryOf(event.Kv), entryOf(event.PrevKv)}
		if one.now.revision < earliest || (event.Type == clientv3.EventTypeDelete) != (one.now.version == 0) {
			log.Fatalf("%v was at revision %d, and gets %v %+v", w, w.position, event.Type, one)
		}
		w.seen = append(w.seen, one)
		earliest, w.position = one.now.revision, one.now.revision
	}
}

// take removes the events up to a revision, and returns them.
func (w *watch) take(revision int64) []change {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	end := slices.IndexFunc(w.seen, func(one change) bool { return one.now.revision > revision })
	if end < 0 {
		end = len(w.seen)
	}
	taken := w.seen[:end]
	w.seen = w.seen[end:]
	return taken
}

// compare checks that the watch has seen exactly its part of some changes. Up to the revision compacted, an event may
// lack its former value, as in etcd: a compaction may have removed that before the event was sent.
func (w *watch) compare(seen, changes []change, compacted int64) {
	for _, wanted := range changes {
		if !w.covers(wanted.key) {
			continue
		}
		if len(seen) == 0 {
			log.Fatalf("%v lacks %+v and what follows", w, wanted)
		}
		if !w.hasFormer || wanted.now.revision <= compacted && seen[0].former == (entry{}) {
			wanted.former = entry{}
		}
		if seen[0] != wanted {
			log.Fatalf("%v has %+v instead of %+v", w, seen[0], wanted)
		}
		seen = seen[1:]
	}
	if len(seen) > 0 {
		log.Fatalf("%v has %+v, which has not happened to its keys", w, seen[0])
	}
}

// watchSet is the watches of one stream.
type watchSet struct {
	client *clientv3.Client
	all    []*watch      // The first one watches all keys.
	member atomic.Uint64 // The member that sent the last response.
}

// startWatches watches what follows a revision: all keys, each folder, and single keys.
func startWatches(client *clientv3.Client, revision int64) *watchSet {
	s := &watchSet{client: client, all: []*watch{{isPrefix: true, hasFormer: true}, {key: dataPrefix, isPrefix: true}}}
	for number := range 2 * folders {
		s.all = append(s.all, &watch{key: folderName(number / 2), isPrefix: true, hasFormer: number%2 == 0})
	}
	for number := 0; len(s.all) < watchCount; number++ {
		key := keyName(number%folders, number/folders*keysInFolder/4)
		s.all = append(s.all, &watch{key: key, hasFormer: number%3 == 0})
	}
	for _, w := range s.all {
		w.position = revision
		options := []clientv3.OpOption{clientv3.WithRev(revision + 1)}
		if w.isPrefix {
			options = append(options, clientv3.WithPrefix())
		}
		if w.hasFormer {
			options = append(options, clientv3.WithPrevKV())
		}
		go func() {
			for answer := range client.Watch(context.Background(), w.key, options...) {
				w.receive(answer)
				s.member.Store(answer.Header.MemberId)
			}
			log.Fatalf("%v has ended without a reason", w)
		}()
	}
	return s
}

// slowest returns the watch that is furthest behind, and its position.
func (s *watchSet) slowest() (found *watch, position int64) {
	position = math.MaxInt64
	for _, w := range s.all {
		w.mutex.Lock()
		if w.position < position {
			found, position = w, w.position
		}
		w.mutex.Unlock()
	}
	return found, position
}

// askProgress asks for a progress notice, which moves watches whose keys do not change.
func (s *watchSet) askProgress() {
	attempt("ask for progress", s.client.RequestProgress)
}

// reach waits until all watches are at a revision.
func (s *watchSet) reach(revision int64) {
	for began := time.Now(); ; time.Sleep(4 * pause) {
		w, position := s.slowest()
		if position >= revision {
			return
		}
		if time.Since(began) > patience {
			log.Fatalf("%v is silent: after %v it is at revision %d of %d", w, patience, position, revision)
		}
		s.askProgress()
	}
}
