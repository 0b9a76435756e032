package quorate

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"time"
)

const returnsMax = 4096 // The maximum number of tasks whose releases a client counts.

// Work takes one task after another, with the options of [WorkQueue.Take]. Most workers are simpler with
// [WorkQueue.Serve]. The loop ends with the first error, except that it outlasts the loss of a session.
//
// The body of the loop must complete or fail each task. If it panics, the task fails. If it leaves the task
// open, the task returns to the head of the queue and uses no attempt. The client logs a warning if that
// keeps happening.
func (h WorkQueue[V]) Work(ctx context.Context, options ...Option) iter.Seq2[*Task[V], error] {
	return func(yield func(*Task[V], error) bool) {
		for more := true; more; {
			task, err := h.Take(ctx, options...)
			if err == nil {
				func() {
					hasReturned := false
					defer func() { // If these calls fail, the service releases the task after a timeout.
						reason, panicked := errGoexit.Error(), recover()
						if panicked != nil {
							reason = fmt.Sprint("panic: ", panicked)
						}
						// Use up an attempt, or one task could crash workers forever.
						if !hasReturned && task.Valid() {
							task.briefly(func(ctx context.Context) (bool, error) {
								return task.Fail(ctx, WithError(reason))
							})
						}
						task.Release()
						if panicked != nil {
							panic(panicked) // The stack still has the frames of the first panic.
						}
					}()
					more = yield(task, nil)
					hasReturned = true
				}()
			} else if !outlast(ctx, err) {
				yield(nil, err)
				return
			}
		}
	}
}

// outlast reports whether a worker should take again after this error. If so, it first pauses.
func outlast(ctx context.Context, err error) bool {
	switch {
	case errors.Is(err, ErrSessionLost), errors.Is(err, ErrOutcomeUnknown):
		pause(ctx, 100*time.Millisecond) // The queue redelivers the tasks that the lost session took.
	case errors.Is(err, ErrSessionClosing):
		pause(ctx, time.Second) // The next session begins when this one has timed out.
	default:
		return false
	}
	return true
}

// ResultAs is [WorkQueue.Result] for a result whose type is not that of the tasks.
func (h WorkQueue[V]) ResultAs[R any](ctx context.Context, id int64) (R, error) {
	return WorkQueue[R]{h.handle}.Result(ctx, id)
}

// returnCounter counts how often a client has released each task. A shutdown releases a task only once, so a
// high count points to a faulty worker.
type returnCounter struct {
	mu     sync.Mutex
	counts map[taskAttempt]int
}

// taskAttempt identifies an attempt. Ids repeat among queues, so it includes the value's checksum.
type taskAttempt struct {
	id, attempt int64
	checksum    uint32
}

func (r *returnCounter) count(task taskAttempt) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counts == nil || len(r.counts) > returnsMax {
		r.counts = map[taskAttempt]int{}
	}
	r.counts[task]++
	return r.counts[task]
}

// noteReturn counts a release of an unfinished task, and logs a warning at the 3rd, the 30th, and so on. A
// release with a delay does not count, since it lets other tasks run.
func (h *Task[V]) noteReturn(options []Option) {
	isDelay := func(o Option) bool { return o.name == WithDelay(0).name && o.value != time.Duration(0) }
	if !h.Valid() || slices.ContainsFunc(options, isDelay) {
		return
	}
	times, warnAt := h.link.returns.count(taskAttempt{h.ID, h.Attempt, crc32.ChecksumIEEE(h.rawValue)}), 3
	for warnAt < times {
		warnAt *= 10
	}
	if times == warnAt {
		slog.Warn("quorate: a task keeps returning to the head of its queue, and may block it; "+
			"call Fail if its work has failed, or use Serve", "id", h.ID, "times", times)
	}
}
