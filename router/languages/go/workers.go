package quorate

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

const (
	firstPause   = time.Second
	longestPause = time.Minute
	returnsMax   = 4096 // The maximum number of tasks whose releases a client counts.
)

// Serve passes one task after another to handle, until ctx ends. It then returns nil. It outlasts outages and
// lost sessions, and returns any other error of [WorkQueue.Take]. To work on several tasks at once, call it
// in several goroutines.
//
// If handle returns nil, the task is completed. If it returns an error or panics, that is logged with
// [slog.Default], and the attempt fails. The task is retried after a second, and that pause doubles with each
// attempt, up to a minute. handle may also complete or fail the task itself.
//
// The handler's context ends when ctx does, or when the task is lost. After ctx has ended, an error returns
// the task to its queue, and uses no attempt. To finish the task instead, use [Lease.Context] in the handler.
//
// Options: [WithRetryIn] (the first pause; [Forever]: no retry), and those of [WorkQueue.Take].
func (h WorkQueue[V]) Serve(
	ctx context.Context, handle func(context.Context, *Task[V]) error, options ...Option,
) error {
	initialPause, isPause := firstPause, func(o Option) bool { return o.name == WithRetryIn(0).name }
	for _, o := range options {
		if isPause(o) {
			initialPause = o.value.(time.Duration)
		}
	}
	if initialPause < 0 {
		return invalid("WithRetryIn of Serve is %v; choose 0 or more", initialPause)
	}
	for task, err := range h.Work(ctx, slices.DeleteFunc(slices.Clone(options), isPause)...) {
		if err == nil {
			task.serve(ctx, handle, initialPause)
		} else if ctx.Err() == nil {
			return err
		}
	}
	return nil
}

func (h *Task[V]) serve(
	ctx context.Context, handle func(context.Context, *Task[V]) error, initialPause time.Duration,
) {
	finish := h.Complete
	if err := h.run(ctx, handle); err != nil && ctx.Err() != nil {
		return // Work releases the task.
	} else if err != nil {
		slog.Warn("quorate: a task failed", "id", h.ID, "attempt", h.Attempt, "error", err)
		finish = func(ctx context.Context) (bool, error) {
			return h.Fail(ctx, WithRetryIn(pauseAfter(h.Attempt, initialPause)), WithError(fmt.Sprint(err)))
		}
	}
	if _, err := h.briefly(finish); err != nil {
		slog.Warn("quorate: a task may run again", "id", h.ID, "error", err)
	}
}

// run calls the handler, and turns a panic into an error.
func (h *Task[V]) run(ctx context.Context, handle func(context.Context, *Task[V]) error) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go h.cancelIfLost(ctx, cancel)
	defer func() {
		if panicked := recover(); panicked != nil {
			err = fmt.Errorf("panic: %v\n\n%s", panicked, debug.Stack())
		}
	}()
	return handle(ctx, h)
}

// cancelIfLost cancels the context if the lease is lost. It ignores a release, which would otherwise cancel
// the handler's own call to complete the task.
func (l *Lease) cancelIfLost(ctx context.Context, cancel context.CancelCauseFunc) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-l.Context().Done():
			if err := l.Err(); err != nil && !errors.Is(err, ErrReleased) {
				cancel(err)
			}
			pause(ctx, 100*time.Millisecond) // A transaction that is not applied makes the lease valid again.
		}
	}
}

func pauseAfter(attempt int64, initialPause time.Duration) time.Duration {
	if initialPause >= longestPause {
		return initialPause
	}
	return min(initialPause<<min(attempt-1, 20), longestPause) // A larger shift could overflow.
}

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
						reason, panicked := "the worker called runtime.Goexit", recover()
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
			} else if errors.Is(err, ErrSessionLost) || errors.Is(err, ErrOutcomeUnknown) {
				pause(ctx, 100*time.Millisecond) // The queue redelivers the tasks that the lost session took.
			} else if errors.Is(err, ErrSessionClosing) {
				pause(ctx, time.Second) // The next session begins when this one has timed out.
			} else {
				yield(nil, err)
				return
			}
		}
	}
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

// noteReturn counts a release of an unfinished task, and logs a warning at the 3rd, the 30th, and so on.
func (h *Task[V]) noteReturn() {
	if !h.Valid() {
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
