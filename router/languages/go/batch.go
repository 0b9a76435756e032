package quorate

import (
	"context"
	"fmt"
	"runtime"
	"time"
)

// stallMax is how long back-pressure holds calls back while no call in flight is answered. After that, the
// client rejects them. It is longer than a failover.
const stallMax = 5 * time.Second

// errUnsent ends a call that was not sent because its session, or its grant, is over.
var errUnsent = failure(ErrSessionLost, RetrySafe, "the grant was released, or lost with its session", nil)

func outcomeUnknown(reason string) *Error {
	return failure(ErrOutcomeUnknown, RetryAmbiguous, "the call was sent, but "+reason, nil)
}

// call is one attempt at a request. A call without a request is a cancellation of the call with the same id.
type call struct {
	id             int64
	request        *request
	data, response []byte
	weight         int // 0 until it is sent.
	isGivenUp      bool
	isRepeated     bool // An earlier node may have run it.
	err            *Error
	done           chan struct{}
}

// countStall adds one tick to the time for which the calls in flight have gone unanswered. It counts ticks
// rather than reading the clock, so that a pause of the program does not count as a stall.
func (s *session) countStall(period time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stallTime += period; s.weight <= weightMax/2 {
		s.stallTime = 0
	} else if s.stallTime > stallMax {
		wake(s.sendNow)
	}
}

// exchange sends a request, and waits for its response. If the method may return grants and the call
// succeeds, the caller must call s.decoding.Done.
func (s *session) exchange(ctx context.Context, r *request, data []byte) ([]byte, *Error) {
	c := &call{request: r, data: data, done: make(chan struct{})}
	s.mu.Lock()
	if s.endErr != nil || r.lease != nil && r.method.ends && r.lease.needsNoRelease() {
		s.mu.Unlock()
		return nil, errUnsent
	}
	if r.needs.apiVersion > s.apiVersion {
		s.mu.Unlock()
		return nil, r.needs.unmetError()
	}
	r.prepare(false)
	s.lastID++
	c.id, s.calls[s.lastID] = s.lastID, c
	s.enqueue(c)
	s.mu.Unlock()
	wake(s.sendNow)
	// The call has ended its own context, as in task.Complete(task.Context()), so it gets a new one.
	if len(r.leases) > 0 && context.Cause(ctx) == ErrReleased {
		limit := s.link.SessionTimeout
		if deadline, ok := ctx.Deadline(); ok {
			limit = time.Until(deadline)
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.Background(), limit)
		defer cancel()
	}
	select {
	case <-c.done:
		return c.response, c.err
	case <-ctx.Done():
	}
	if !s.giveUp(c) && !r.method.takes {
		if r.method.reads {
			return nil, s.cancelledError(ctx, RetrySafe)
		}
		return nil, s.cancelledError(ctx, RetryAmbiguous)
	}
	if <-c.done; c.err != nil && c.err.Kind == ErrCancelled {
		return nil, s.cancelledError(ctx, c.err.Retry)
	}
	return c.response, c.err
}

// enqueue queues a call for sending. Calls on grants are urgent. The caller must hold s.mu.
func (s *session) enqueue(c *call) {
	if len(c.request.leases) > 0 {
		s.urgent = append(s.urgent, c)
	} else {
		s.queued = append(s.queued, c)
	}
}

// cancelledError returns the error for a call whose context has ended. The message names the current outage,
// if any.
func (s *session) cancelledError(ctx context.Context, retry Retry) *Error {
	err := cancelledError(ctx, retry)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outage != "" {
		err.Message += fmt.Sprintf(" (%s)", s.outage)
	}
	return err
}

// giveUp tries to withdraw a call, and reports whether the call has already finished. A call that ends a
// grant is never withdrawn.
func (s *session) giveUp(c *call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.calls[c.id] == nil || c.request.method.ends:
	case c.weight == 0 || s.isDetached:
		s.abandon(c)
	default:
		c.isGivenUp = true
		s.urgent = append(s.urgent, &call{id: c.id})
		wake(s.sendNow)
	}
	return s.calls[c.id] == nil
}

// abandon ends a call that was given up, and that no node will answer. The caller must hold s.mu.
func (s *session) abandon(c *call) {
	switch m := c.request.method; {
	case c.weight == 0 && !c.isRepeated, m.reads, m.repeats && c.request.limit == nil:
		// A takeover releases any grant that the call has acquired.
		s.finish(c, &Error{Kind: ErrCancelled, Retry: RetrySafe})
	case m.takes:
		s.finish(c, outcomeUnknown("the connection was lost"))
	default:
		s.finish(c, &Error{Kind: ErrCancelled, Retry: RetryAmbiguous})
	}
}

// markUnsent marks a call as not sent, so that the next connection sends it again. The caller must hold s.mu.
func (s *session) markUnsent(c *call) {
	*s.weightCounter(c) -= c.weight
	if c.weight = 0; c.isGivenUp {
		s.abandon(c)
	}
}

// weightCounter returns the back-pressure counter that a call's weight is added to. Calls that wait for
// another call have their own counter, so that they cannot hold back the call that would wake them.
func (s *session) weightCounter(c *call) *int {
	if r := c.request; (r.method.takes || r.method.waits) && len(r.steps)+len(r.leases) == 0 {
		return &s.waitingWeight
	}
	return &s.weight
}

// finish ends a call with the error, which may be nil, and wakes its caller. The caller of finish must hold
// s.mu.
func (s *session) finish(c *call, err *Error) {
	delete(s.calls, c.id)
	*s.weightCounter(c) -= c.weight
	c.request.settle(false, err)
	c.err, c.data, c.request = err, nil, nil
	close(c.done)
}

func (s *session) sendCalls(via *connection) {
	for capacity := 0; ; {
		select {
		case <-s.sendNow:
		case <-via.ctx.Done():
			return
		}
		if via.isLeaving.Load() {
			_ = via.batch.CloseSend() // The receiving goroutine reports any error.
			return
		}
		runtime.Gosched() // Yield, so that runnable callers can add their calls to this message.
		w := writer{data: make([]byte, 0, capacity)}
		s.mu.Lock()
		if via.isUsable() {
			s.urgent = s.pack(&w, s.urgent, true)
			s.queued = s.pack(&w, s.queued, false)
		}
		s.mu.Unlock()
		if capacity = min(len(w.data), 16<<10); capacity > 0 && via.batch.SendMsg(w.data) != nil {
			return // The receiving goroutine reports the error.
		}
	}
}

// pack writes the calls that fit into a message, and returns the others.
func (s *session) pack(w *writer, calls []*call, urgent bool) []*call {
	for i, c := range calls {
		if c.request != nil && s.waitingWeight > takingMax && s.weightCounter(c) == &s.waitingWeight {
			s.finish(c, failure(ErrOverloaded, RetrySafe, "too many calls wait to take, acquire or see a change", nil))
		} else if s.calls[c.id] != nil && !urgent && s.weight > weightMax && s.stallTime > stallMax {
			s.finish(c, failure(ErrOverloaded, RetrySafe, "too many calls wait for the cluster, which answers "+
				"none of them; give calls a timeout, or make fewer at once", nil))
		} else if s.calls[c.id] != nil {
			start := len(w.data)
			if !urgent && s.weight > weightMax {
				return calls[i:]
			}
			if start+len(c.data) > requestBytesMax {
				wake(s.sendNow)
				return calls[i:]
			}
			putInt(w, callID, c.id)
			if c.request != nil {
				putStr(w, callMethod, c.request.method.path)
				putBytes(w, callRequest, c.data)
				c.weight = len(c.data) + callWeight
				*s.weightCounter(c) += c.weight
			}
			w.enclose(batchRequestCalls, start)
		}
		calls[i] = nil
	}
	return calls[:0]
}

func (s *session) receiveResults(via *connection) error {
	data, err := receive(via.batch)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := new(reader).read(data)
	for f.next() {
		if f.number == batchResponseResults {
			r := readResult(f.fields())
			if c := s.calls[r.id]; c != nil && f.err == nil && r.repeat {
				s.markUnsent(c)
				s.leave(via)
			} else if c != nil && f.err == nil {
				s.complete(c, r)
			}
		}
	}
	if len(s.queued) > 0 {
		wake(s.sendNow)
	}
	return f.err
}

// complete ends a call with its result. The caller must hold s.mu.
func (s *session) complete(c *call, r result) {
	if s.weightCounter(c) == &s.weight && (r.err == nil || r.err.Kind != ErrCancelled) {
		s.stallTime = 0
	}
	if c.isRepeated && c.request.method.ends {
		r = fixRepeatedResult(c.request.method, r)
	}
	if c.response = r.response; r.err == nil && c.request.method.holds {
		s.decoding.Add(1)
	}
	s.finish(c, r.err)
}

// result is the outcome of a call or of a step.
type result struct {
	id       int64
	response []byte
	err      *Error
	repeat   bool // The node is leaving, and the call has had no effect.
}

func readResult(f field) (r result) {
	for f.next() {
		switch f.number {
		case resultID:
			r.id = int64(f.bits)
		case resultResponse:
			r.response = f.data
		case resultError:
			r.err = readError(f.fields())
		case resultRepeat:
			getBool(f, &r.repeat)
		}
	}
	return r
}
