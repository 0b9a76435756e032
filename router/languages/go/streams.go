package quorate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"google.golang.org/grpc"
)

// feed reads a listing or a watch, and opens a new gRPC stream when the current one breaks.
type feed struct {
	*request
	ctx       context.Context
	arguments []byte // The request that resumes the feed without a gap or a repeat; nil if none can.
	after     Position
	cursor    cursor // Nil for watches, and for listings that cannot continue.
	session   *session
	via       *connection
	stream    grpc.ClientStream
	stop      func()
	opening   *carrier // The stream's carrier, until its first response or error.
	fault     error    // Why the latest stream did not reach the service, if it did not.
	hasBegun  bool     // A stream has had a response or has broken, so the request itself is not at fault.
}

func (r *request) feed(ctx context.Context) *feed {
	f := &feed{request: r, ctx: ctx, arguments: r.data, stop: func() {}}
	if r.method.cursor != nil {
		f.cursor = r.method.cursor(r)
	}
	return f
}

// next returns the next response, or io.EOF.
func (f *feed) next() (data []byte, err error) {
	if f.err != nil {
		return nil, f.err
	} else if len(f.data) > requestBytesMax {
		return nil, tooLarge(f.data)
	}
	for delay := delayMin; f.ctx.Err() == nil; delay = backOff(f.ctx, delay) {
		if err = nil; f.stream == nil {
			err = f.begin()
		}
		if err == nil {
			if data, err = f.receive(); err == nil || err == io.EOF {
				f.hasBegun = true
				return data, err
			} else if errors.Is(err, ErrUnauthenticated) { // The next session reads the token's file again.
				err = failure(ErrSessionLost, RetrySafe, "the session's token is no longer valid", err)
			}
		}
		if f.stop(); f.hasBegun {
			err = asOutage(err)
		}
		// A load balancer may now be sending the session's calls to another node.
		if f.stream = nil; isUnknownSession(err) && f.via != nil {
			f.session.reroute(f.via, err)
		}
		if f.link.ctx.Err() != nil {
			return nil, errClosed
		}
		if e, ok := errors.AsType[*Error](err); ok && e.Kind == ErrBadPosition && f.after != "" {
			// The refused position came from the watch itself, not from the program, so the history that the
			// watch followed is gone.
			return nil, failure(ErrCompacted, e.Retry, "the watch cannot continue: "+e.Message, nil)
		}
		broken := errors.Is(err, ErrUnavailable) && RetryOf(err) != RetryNever || errors.Is(err, ErrSessionLost)
		if f.ctx.Err() == nil && (!broken || f.arguments == nil) {
			return nil, err
		}
		f.hasBegun = true
	}
	if f.session != nil {
		err := f.session.cancelledError(f.ctx, RetrySafe)
		if f.fault != nil {
			err.Message += fmt.Sprintf(" (%v)", f.fault)
		}
		return nil, err
	}
	return nil, cancelledError(f.ctx, RetrySafe)
}

// receive returns the stream's next response that the program has not received yet.
func (f *feed) receive() ([]byte, error) {
	for {
		if f.method.pulls && f.opening == nil {
			_ = f.stream.SendMsg([]byte{}) // If that fails, receiving tells why.
		}
		data, err := receive(f.stream)
		if f.reportOpening(err); f.cursor == nil {
			return data, err
		} else if isNew, err := f.cursor.advance(f.ctx, data, err); isNew || err != nil {
			return data, err
		}
	}
}

// reportOpening tells the carriers whether a new stream has reached the service. An error from the service
// itself, as during an election, counts as reaching it.
func (f *feed) reportOpening(err error) {
	if f.opening != nil && f.ctx.Err() == nil {
		if f.fault = nil; isOfTransport(err) {
			f.fault = err
		}
		f.via.carriers.report(f.opening, f.fault)
	}
	f.opening = nil
}

func (f *feed) begin() (err error) {
	if f.via = nil; f.cursor != nil {
		arguments, err := f.cursor.resume(f.ctx)
		if err != nil {
			return err
		}
		f.arguments = arguments
	}
	a, awaitErr := f.link.await(f.ctx, false)
	if awaitErr != nil {
		return awaitErr
	}
	f.session, f.via = a.session, a.connection
	ctx, cancel := context.WithCancel(f.via.feeds)
	detach := context.AfterFunc(f.ctx, cancel)
	f.stop = func() { detach(); cancel() }
	if f.opening = f.via.carriers.acquire(ctx); f.opening == nil {
		return failure(ErrUnavailable, RetrySafe, "the connection was lost", nil)
	}
	f.stream, err = openStream(ctx, f.opening.conn, f.method.path, func(w *writer) {
		target := new(reader).read(f.arguments)
		target.next()
		w.data = slices.Clone(target.data)
		putStr(w, firstField, f.via.id)
		w.enclose(firstField, 0)
		_, rest := splitFields(target.rest, func(n int) bool {
			return f.after != "" && slices.ContainsFunc(f.method.options, func(p parameter) bool {
				return p.number == n && slices.Contains([]string{"After", "WithInitial", "WithRevision"}, p.option)
			})
		})
		if w.data = append(w.data, rest...); f.after != "" {
			putOptions(w, f.method.path, f.method.options, []Option{After(f.after)})
		}
	})
	if err != nil {
		f.reportOpening(err)
	} else if !f.method.pulls {
		_ = f.stream.CloseSend() // If that fails, receiving tells why.
	}
	return err
}

func (s *Step[T]) list(ctx context.Context) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		f := s.feed(ctx)
		data, err := f.next()
		s.deliver(f, data, err, yield)
	}
}

// watch starts a watch, and returns its iterator once it has begun or failed. A second loop over the iterator
// continues where the first one stopped.
func (s *Step[T]) watch(ctx context.Context) iter.Seq2[T, error] {
	f := s.feed(ctx)
	data, err := f.next()
	wasIterated := false
	return func(yield func(T, error) bool) {
		if wasIterated && f.after == "" {
			err = invalid("this watch has ended without a position; make another")
		} else if wasIterated {
			data, err = f.next()
		}
		wasIterated = true
		s.deliver(f, data, err, yield)
	}
}

func (s *Step[T]) deliver(f *feed, data []byte, err error, yield func(T, error) bool) {
	defer func() { f.stop(); f.stream = nil }()
	item := Step[T]{get: s.get}
	event, isWatch := any(&item.result).(interface{ at(Position) })
	for ; err == nil; data, err = f.next() {
		item.reset(nil)
		item.decode(nil, data)
		if f.cursor == nil {
			f.arguments, f.after = nil, ""
		}
		for p := item.outcome.read(data); isWatch && p.next(); {
			if p.number == f.method.position {
				f.arguments, f.after = f.data, Position(p.data)
				event.at(f.after)
			}
		}
		if (item.found || !isWatch) && !yield(item.Result()) {
			return
		}
	}
	if err != io.EOF {
		yield(*new(T), err)
	}
}

// Messages receives one message after another. The body of the loop calls [Membership.Acknowledge] for each.
// The loop ends with the first error other than [ErrUnreadable].
func (h *Membership[K, V]) Messages(ctx context.Context) iter.Seq2[Message[V], error] {
	return func(yield func(Message[V], error) bool) {
		for {
			message, err := h.Receive(ctx)
			if !yield(message, err) || err != nil && message.Number == 0 {
				return
			}
		}
	}
}
