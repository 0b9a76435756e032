package quorate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc"
)

const (
	messageBytesMax = 2 << 20
	requestBytesMax = messageBytesMax - 1024
	weightMax       = 32 << 20 // Of the calls under way. Each weighs its request and callWeight.
	takingMax       = 20 << 20 // Of those that wait for another call, which are weighed apart.
	callWeight      = 2048
	probes          = 8 // A balancer that picks one of two nodes at random passes them once in 256 times.
)

// stallMax is longer than a failover. Calls are held back only while others move.
const stallMax = 5 * time.Second

// errUnsent ends a call that was not sent because its session, or its grant, is over.
var errUnsent = failure(ErrSessionLost, RetrySafe, "the grant was released, or lost with its session", nil)

// session is one connection, with a stream for pings and one for calls. It never recovers from a failure.
type session struct {
	link             *link
	id               string
	conn             *grpc.ClientConn
	carriers         carriers
	ctx              context.Context
	cancel           context.CancelCauseFunc
	pings, batch     grpc.ClientStream
	pingNow, sendNow chan struct{}
	expiry           *time.Timer

	mu             sync.Mutex
	ended          error
	state          State
	outage         string // Why the service reaches no node.
	apiVersion     int64
	leases         map[int64]*Lease
	calls          map[int64]*call
	urgent, queued []*call // Only the latter wait while too much is under way.
	lastID         int64
	weight, taking int
	stalled        time.Duration // Since a call in weight was answered, or weight was low.
}

// call is one attempt at a request. One without a request gives up the call with its id.
type call struct {
	id             int64
	request        *request
	data, response []byte
	weight         int // 0 until it is sent.
	err            *Error
	done           chan struct{}
}

func wake(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// openStream begins a gRPC call with the message that first returns once there is a connection.
func openStream(
	ctx context.Context, conn *grpc.ClientConn, path string, first func(*writer),
) (grpc.ClientStream, error) {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, path)
	if err == nil {
		var w writer
		first(&w)
		err = stream.SendMsg(w.data)
	}
	if err != nil && err != io.EOF { // After io.EOF, receiving tells the reason.
		return nil, transportError(err)
	}
	return stream, nil
}

func (s *session) open() (err error) {
	s.pings, err = openStream(s.ctx, s.conn, "/quorate.v1.SessionService/Open", func(w *writer) {
		putInt(w, openRequestClock, clock())
		putSeconds(w, openRequestTimeout, s.link.SessionTimeout)
		putStr(w, openRequestName, s.link.Name)
		if s.link.Namespace != "" {
			putStr(w, openRequestNamespace, s.link.Namespace)
		}
	})
	if err == nil {
		err = s.receivePromise()
	}
	if err == nil {
		s.batch, err = s.openBatch()
	}
	if err == nil && s.link.isDirect {
		err = s.probe()
	}
	return err
}

func (s *session) openBatch() (grpc.ClientStream, error) {
	return openStream(s.ctx, s.conn, "/quorate.v1.SessionService/Batch", func(w *writer) {
		putStr(w, batchRequestSession, s.id)
	})
}

// probe makes empty calls, to find a balancer that sends some of them to nodes without this session.
func (s *session) probe() (err error) {
	var calls [probes]grpc.ClientStream
	for i := range calls {
		if calls[i], err = s.openBatch(); err != nil {
			return err
		}
		_ = calls[i].CloseSend() // If that fails, receiving tells why.
	}
	for _, call := range calls {
		if _, err = receive(call); isUnknownSession(err) {
			e := invalid("a balancer at %s spreads the calls of a session over several nodes. Let it hash "+
				"the header %s or balance connections, or list the nodes in the URL", s.link.address, affinity)
			if s.link.latest.Load() != nil { // It has worked before: its hash moves while nodes return.
				e.Kind, e.Retry = ErrUnavailable, RetrySafe
			}
			return e
		} else if err != io.EOF {
			return err
		}
	}
	return nil
}

// run serves the session until it fails or the client is closed.
func (s *session) run() {
	var tasks sync.WaitGroup
	for _, step := range []func() error{s.receivePromise, s.receiveResults} {
		tasks.Go(func() {
			err := step()
			for err == nil {
				err = step()
			}
			if err == io.EOF || s.link.ctx.Err() == nil { // Closing awaits the orderly end of the pings.
				s.cancel(err)
			}
		})
	}
	tasks.Go(s.sendPings)
	tasks.Go(s.sendCalls)
	select {
	case <-s.ctx.Done():
		s.end(failure(ErrSessionLost, RetryNever, fmt.Sprint("the session ended: ", context.Cause(s.ctx)), nil))
	case <-s.link.ctx.Done():
		s.end(errClosed)
		wake(s.pingNow)
		pause(s.ctx, closeTime)
	}
	s.disconnect()
	tasks.Wait()
}

func (s *session) disconnect() {
	s.cancel(nil)
	s.expiry.Stop()
	s.conn.Close()
	s.carriers.close()
}

// end ends all grants and calls.
func (s *session) end(why *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended, s.state, s.urgent, s.queued = why, Lost, nil, nil
	for _, l := range s.leases {
		l.end(why)
	}
	for _, c := range s.calls {
		if c.weight == 0 || c.request.method.reads {
			s.finish(c, errUnsent)
		} else {
			s.finish(c, failure(ErrOutcomeUnknown, RetryAmbiguous, "the call was sent, but "+why.Message, nil))
		}
	}
}

func (s *session) sendPings() {
	period := min(time.Second, s.link.SessionTimeout/10)
	ticker := time.NewTicker(period)
	defer ticker.Stop()
	for closes := false; !closes; {
		select {
		case <-ticker.C:
			s.countStall(period)
		case <-s.pingNow:
		case <-s.ctx.Done():
			return
		}
		var w writer
		s.mu.Lock()
		now := clock()
		for id, l := range s.leases {
			if l.check(now); l.ended == nil {
				putInt(&w, openRequestHeld, id)
			}
		}
		closes = s.ended == errClosed
		s.mu.Unlock()
		putInt(&w, openRequestClock, now)
		putBool(&w, openRequestClose, closes)
		if s.pings.SendMsg(w.data) != nil {
			return // The receiver learns why.
		}
	}
}

// countStall counts ticks rather than read the clock, so that a pause of the program is no stall.
func (s *session) countStall(period time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stalled += period; s.weight <= weightMax/2 {
		s.stalled = 0
	} else if s.stalled > stallMax {
		wake(s.sendNow)
	}
}

func (s *session) receivePromise() error {
	data, err := receive(s.pings)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var pinged, until int64
	var held, heldUntil []int64
	s.outage = ""
	f := new(reader).read(data)
	for f.next() {
		switch f.number {
		case openResponseOutage:
			s.outage = string(f.data)
		case openResponseSession:
			if s.id == "" {
				s.id = string(f.data)
			}
		case openResponseApiVersion:
			getInt(f, &s.apiVersion)
		case openResponseState:
			s.state = State(f.data)
		case openResponseClock:
			getInt(f, &pinged)
		case openResponseUntil:
			getInt(f, &until)
		case openResponseHeld:
			getPacked(getInt)(f, &held)
		case openResponseHeldUntil:
			getPacked(getInt)(f, &heldUntil)
		}
	}
	if f.err != nil || len(held) != len(heldUntil) {
		return errors.New("the service has sent a damaged promise")
	}
	now := clock()
	s.expiry.Reset(microseconds(until - now))
	for i, id := range held {
		if l := s.leases[id]; l != nil && (heldUntil[i] == 0 || l.extending == 0 && pinged > l.extended) {
			l.setUntil(heldUntil[i], now)
		}
	}
	return nil
}

// exchange sends a request once, and waits for its response.
func (s *session) exchange(ctx context.Context, r *request, data []byte) ([]byte, *Error) {
	c := &call{request: r, data: data, done: make(chan struct{})}
	s.mu.Lock()
	if s.ended != nil || r.lease != nil && r.lease.settled && r.method.ends {
		s.mu.Unlock()
		return nil, errUnsent
	}
	if r.needs.apiVersion > s.apiVersion {
		s.mu.Unlock()
		return nil, r.needs.unmet()
	}
	r.prepare(false)
	s.lastID++
	c.id, s.calls[s.lastID] = s.lastID, c
	if len(r.leases) > 0 {
		s.urgent = append(s.urgent, c)
	} else {
		s.queued = append(s.queued, c)
	}
	s.mu.Unlock()
	wake(s.sendNow)
	if len(r.leases) > 0 && context.Cause(ctx) == ErrReleased { // As in task.Complete(task.Context()).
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
			return nil, s.cancelled(ctx, RetrySafe)
		}
		return nil, s.cancelled(ctx, RetryAmbiguous)
	}
	if <-c.done; c.err != nil && c.err.Kind == ErrCancelled {
		return nil, s.cancelled(ctx, c.err.Retry)
	}
	return c.response, c.err
}

// cancelled is the error of a call that was given up, with the outage that it may have waited for.
func (s *session) cancelled(ctx context.Context, retry Retry) *Error {
	err := cancelled(ctx, retry)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outage != "" {
		err.Message += fmt.Sprintf(" (%s)", s.outage)
	}
	return err
}

// giveUp reports whether the call has its outcome already.
func (s *session) giveUp(c *call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.calls[c.id] == nil || c.request.method.ends:
	case c.weight == 0:
		s.finish(c, &Error{Kind: ErrCancelled, Retry: RetrySafe})
	default:
		s.urgent = append(s.urgent, &call{id: c.id})
		wake(s.sendNow)
	}
	return s.calls[c.id] == nil
}

// scale returns the sum that a call counts in. One that waits must not hold back the call that would wake it.
func (s *session) scale(c *call) *int {
	if r := c.request; (r.method.takes || r.method.waits) && len(r.steps)+len(r.leases) == 0 {
		return &s.taking
	}
	return &s.weight
}

// finish needs the mutex.
func (s *session) finish(c *call, err *Error) {
	delete(s.calls, c.id)
	*s.scale(c) -= c.weight
	c.request.settle(false, err)
	c.err, c.data, c.request = err, nil, nil
	close(c.done)
}

func (s *session) sendCalls() {
	for room := 0; ; {
		select {
		case <-s.sendNow:
		case <-s.ctx.Done():
			return
		}
		runtime.Gosched() // Callers that are ready to run get into the same message.
		w := writer{data: make([]byte, 0, room)}
		s.mu.Lock()
		s.urgent = s.pack(&w, s.urgent, true)
		s.queued = s.pack(&w, s.queued, false)
		s.mu.Unlock()
		if room = min(len(w.data), 16<<10); room > 0 && s.batch.SendMsg(w.data) != nil {
			return // The receiver learns why.
		}
	}
}

// pack writes the calls that fit into a message, and returns the others.
func (s *session) pack(w *writer, calls []*call, urgent bool) []*call {
	for i, c := range calls {
		if c.request != nil && s.taking > takingMax && s.scale(c) == &s.taking {
			s.finish(c, failure(ErrOverloaded, RetrySafe, "too many calls wait to take, acquire or see a change", nil))
		} else if s.calls[c.id] != nil && !urgent && s.weight > weightMax && s.stalled > stallMax {
			s.finish(c, failure(ErrOverloaded, RetrySafe, "too many calls wait for the cluster, which answers "+
				"none of them; give calls a timeout, or make fewer at once", nil))
		} else if s.calls[c.id] != nil {
			start := len(w.data)
			if s.ctx.Err() != nil || !urgent && s.weight > weightMax {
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
				*s.scale(c) += c.weight
			}
			w.enclose(batchRequestCalls, start)
		}
		calls[i] = nil
	}
	return calls[:0]
}

func (s *session) receiveResults() error {
	data, err := receive(s.batch)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := new(reader).read(data)
	for f.next() {
		if f.number == batchResponseResults {
			id, response, err := readResult(f.fields())
			if c := s.calls[id]; c != nil && f.err == nil {
				if c.response = response; s.scale(c) == &s.weight && (err == nil || err.Kind != ErrCancelled) {
					s.stalled = 0
				}
				s.finish(c, err)
			}
		}
	}
	if len(s.queued) > 0 {
		wake(s.sendNow)
	}
	return f.err
}

func readResult(f field) (id int64, response []byte, err *Error) {
	for f.next() {
		switch f.number {
		case resultID:
			id = int64(f.bits)
		case resultResponse:
			response = f.data
		case resultError:
			err = readError(f.fields())
		}
	}
	return id, response, err
}
