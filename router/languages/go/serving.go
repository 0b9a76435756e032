package quorate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"time"
)

const (
	firstPause   = time.Second
	longestPause = time.Minute
	// The last API version whose tasks do not say how many of their attempts have failed.
	apiVersionWithoutFailures = 4
)

var errGoexit = errors.New("the worker called runtime.Goexit")

// WithConcurrency is an option of [WorkQueue.Serve]: the most tasks that it handles at once. The default is 1.
func WithConcurrency(n int) Option { return Option{"WithConcurrency", n} }

// Serve calls handle with each task, in a goroutine of its own, until ctx ends. It then waits for the running
// handlers, and returns nil. It outlasts outages and lost sessions. Any other error of [WorkQueue.TakeMany]
// ends it too, once the running handlers have returned.
//
// One request takes tasks for all free handlers, and one completes all that have finished meanwhile. Serve
// takes no task that it cannot start at once, so a queue's limits hold for the starts of the handlers.
//
// If handle returns nil, the task is completed. If it returns an error or panics, that is logged with
// [slog.Default], and the attempt fails. The task is retried after a second, and that pause doubles with each
// failure, up to a minute. Each pause is cut by a random share of up to a quarter. handle may also end the
// task itself: to store a result, to choose the pause, or to retry later without using an attempt.
//
// The handler's context ends when ctx does, or when the task is lost or removed. After ctx has ended, an error
// returns the task to its queue, and uses no attempt. To finish the task instead, use [Lease.Context] in the
// handler.
//
// Options: [WithConcurrency], [WithRetryIn] (the first pause; [Forever]: no retry), and those of
// [WorkQueue.TakeMany].
func (h WorkQueue[V]) Serve(
	ctx context.Context, handle func(context.Context, *Task[V]) error, options ...Option,
) error {
	s := &server[V]{queue: h, handle: handle, free: 1, initialPause: firstPause, events: make(chan func())}
	for _, o := range options {
		switch o.name {
		case WithConcurrency(0).name:
			s.free = o.value.(int)
		case WithRetryIn(0).name:
			s.initialPause = o.value.(time.Duration)
		default:
			s.takeOptions = append(s.takeOptions, o)
		}
	}
	if s.free < 1 {
		return invalid("WithConcurrency of Serve is %d; choose 1 or more", s.free)
	}
	if s.initialPause < 0 {
		return invalid("WithRetryIn of Serve is %v; choose 0 or more", s.initialPause)
	}
	return s.run(ctx)
}

// server is one call of [WorkQueue.Serve]. Takes, completions and handlers run in goroutines, each of which
// ends by sending an event. Only the goroutine of Serve runs the events.
type server[V any] struct {
	queue        WorkQueue[V]
	handle       func(context.Context, *Task[V]) error
	takeOptions  []Option
	initialPause time.Duration
	events       chan func()

	// Only the goroutine of Serve uses the rest.
	goroutines int
	// The number of tasks that the server may take. A task's slot is free once its completion is on its way.
	free                   int
	finished               []*Task[V] // Their completion is not sent yet.
	isTaking, isCompleting bool
	err                    error
}

func (s *server[V]) run(ctx context.Context) error {
	for {
		if len(s.finished) > 0 && !s.isCompleting {
			s.complete()
		}
		if s.free > 0 && !s.isTaking && s.err == nil && ctx.Err() == nil {
			s.take(ctx)
		}
		if s.goroutines == 0 {
			return s.err
		}
		s.runEvents()
	}
}

// runEvents waits for an event, and runs all that have arrived.
func (s *server[V]) runEvents() {
	for event := <-s.events; ; {
		s.goroutines--
		event()
		select {
		case event = <-s.events:
		default:
			return
		}
	}
}

// start runs work in a goroutine, and then has the goroutine of Serve run the event.
func (s *server[V]) start(work, event func()) {
	s.goroutines++
	go func() {
		defer func() { s.events <- event }()
		work()
	}()
}

func (s *server[V]) take(ctx context.Context) {
	var tasks []*Task[V]
	var err error
	wanted := int64(s.free)
	s.isTaking = true
	s.start(func() {
		if tasks, err = s.queue.TakeMany(ctx, wanted, s.takeOptions...); outlast(ctx, err) || ctx.Err() != nil {
			err = nil
		}
	}, func() {
		s.isTaking, s.err = false, err
		for _, task := range tasks {
			s.serve(ctx, task)
		}
	})
}

func (s *server[V]) serve(ctx context.Context, task *Task[V]) {
	isFinished := false
	s.free--
	s.start(func() {
		err := errGoexit
		defer func() {
			if panicked := recover(); panicked != nil {
				err = fmt.Errorf("panic: %v\n\n%s", panicked, debug.Stack())
			}
			if isFinished = err == nil && task.Valid(); !isFinished {
				s.end(ctx, task, err)
			}
		}()
		err = task.run(ctx, s.handle)
	}, func() {
		if isFinished {
			s.finished = append(s.finished, task)
		} else {
			s.free++
		}
	})
}

// complete sends the completions of the finished tasks. One request can name only the tasks of one session.
func (s *server[V]) complete() {
	n := slices.IndexFunc(s.finished, func(task *Task[V]) bool { return task.session != s.finished[0].session })
	if n < 0 {
		n = len(s.finished)
	}
	tasks := s.finished[:n]
	s.finished, s.free, s.isCompleting = slices.Clone(s.finished[n:]), s.free+n, true
	s.start(func() {
		_, err := tasks[0].briefly(func(ctx context.Context) (bool, error) {
			_, err := s.queue.CompleteMany(ctx, tasks)
			return false, err
		})
		for _, task := range tasks {
			task.warnIfUnconfirmed(err)
		}
	}, func() { s.isCompleting = false })
}

// end ends a task whose handler has failed, or that is no longer valid.
func (s *server[V]) end(ctx context.Context, task *Task[V], handlerErr error) {
	if handlerErr != nil && ctx.Err() != nil || task.wasRevoked() {
		task.Release() // If this fails, the service releases the task after a timeout.
		return
	}
	if handlerErr != nil {
		slog.Warn("quorate: a task failed", "id", task.ID, "attempt", task.Attempt, "error", handlerErr)
	}
	_, err := task.briefly(func(ctx context.Context) (bool, error) {
		if handlerErr == nil {
			return task.Complete(ctx)
		}
		delay := pauseAfter(task.earlierFailures(), s.initialPause, rand.Float64())
		return task.Fail(ctx, WithRetryIn(delay), WithError(fmt.Sprint(handlerErr)))
	})
	task.warnIfUnconfirmed(err)
}

func (h *Task[V]) warnIfUnconfirmed(err error) {
	if err != nil {
		slog.Warn("quorate: a task may run again", "id", h.ID, "error", err)
	}
}

// run calls the handler with a context that ends if the task is lost. It calls none after ctx has ended.
func (h *Task[V]) run(ctx context.Context, handle func(context.Context, *Task[V]) error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go h.cancelIfLost(ctx, cancel)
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

func (h *Task[V]) earlierFailures() int64 {
	h.session.mu.Lock()
	defer h.session.mu.Unlock()
	if h.session.apiVersion <= apiVersionWithoutFailures {
		return h.Attempt - 1
	}
	return h.Failures
}

// pauseAfter returns the pause after a failure, by the same rule as Python and Java. chance is from 0 to 1.
func pauseAfter(earlierFailures int64, initialPause time.Duration, chance float64) time.Duration {
	if initialPause >= longestPause {
		return initialPause
	}
	full := min(initialPause<<min(earlierFailures, 20), longestPause) // A larger shift could overflow.
	return full - time.Duration(float64(full)*chance/4)
}
