package quorate

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	messageBytesMax = 2 << 20
	requestBytesMax = messageBytesMax - 1024
	// The limit on the total weight of calls in flight. A call weighs the size of its request plus
	// callWeight.
	weightMax   = 32 << 20
	takingMax   = 20 << 20 // The separate limit on the weight of calls that wait for another call.
	callWeight  = 2048
	secretBytes = 32
)

// session owns the program's grants and calls. It uses one connection at a time. A movable session outlasts
// its connection: see takeover.go. A session that has ended never recovers.
type session struct {
	link             *link
	ctx              context.Context // Ends with the session.
	cancel           context.CancelFunc
	pingNow, sendNow chan struct{}
	decoding         sync.WaitGroup // Counts responses that may contain grants that are not in leases yet.

	// Only the goroutine that opens connections changes these.
	secret      []byte // Nil if the client uses a proxy.
	generation  int64
	openTimeout time.Duration // The timeout for each address in the next round of a takeover.
	alarmTime   time.Duration

	mu                    sync.Mutex
	endErr                error
	until                 int64
	expiry                *time.Timer
	isMovable             bool
	isDetached            bool // The session has no connection, and waits for a takeover.
	state                 State
	outage                string // Why the service reaches no node.
	apiVersion            int64
	leases                map[int64]*Lease
	calls                 map[int64]*call
	urgent, queued        []*call // Calls to send. Back-pressure holds back only the queued ones.
	lastID                int64
	weight, waitingWeight int
	// The time since a call that counts in weight was answered, or since weight was low.
	stallTime time.Duration
}

var errSilent = errors.New("the service did not answer in time")

func newSession(l *link) *session {
	s := &session{
		link: l, leases: map[int64]*Lease{}, calls: map[int64]*call{}, alarmTime: l.firstAlarmTime(),
		pingNow: make(chan struct{}, 1), sendNow: make(chan struct{}, 1),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	if l.isDirect {
		s.secret = make([]byte, secretBytes)
		rand.Read(s.secret)
	}
	return s
}

func wake(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// serve uses a connection until it is given up. The session then has ended, or waits for a takeover.
func (s *session) serve(c *connection) {
	var tasks sync.WaitGroup
	tasks.Go(func() { c.fail(repeat(c, s.receivePromise)) })
	tasks.Go(func() {
		// A client that closes waits for the ping stream to end instead.
		if err := repeat(c, s.receiveResults); s.link.ctx.Err() == nil {
			c.cancel(err)
		}
	})
	tasks.Go(func() { s.sendPings(c) })
	tasks.Go(func() { s.sendCalls(c) })
	if s.link.isDirect {
		tasks.Go(func() { s.watchPings(c) })
		go s.watchToken(c) // Nothing waits for it, since a read of the file may hang.
	}
	select {
	case <-c.ctx.Done():
	case <-s.ctx.Done():
	case <-s.link.ctx.Done():
		s.end(errClosed)
		wake(s.pingNow)
		pause(c.ctx, closeTime)
	}
	c.close()
	tasks.Wait() // From here on, no result or promise of this connection can arrive.
	s.detach(context.Cause(c.ctx))
}

func repeat(c *connection, step func(*connection) error) (err error) {
	for err == nil {
		err = step(c)
	}
	return err
}

func sessionLost(cause error) *Error {
	return failure(ErrSessionLost, RetryNever, fmt.Sprint("the session ended: ", cause), nil)
}

// end ends all grants and calls, unless the session has ended already.
func (s *session) end(why *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endLocked(why)
}

func (s *session) endLocked(why *Error) {
	if s.endErr != nil {
		return
	}
	s.endErr, s.state, s.urgent, s.queued = why, Lost, nil, nil
	if s.cancel(); s.expiry != nil {
		s.expiry.Stop()
	}
	for _, l := range s.leases {
		l.end(why)
	}
	for _, c := range s.calls {
		if c.weight == 0 && !c.isRepeated || c.request.method.reads {
			s.finish(c, errUnsent)
		} else {
			s.finish(c, outcomeUnknown(why.Message))
		}
	}
}

// isAlive ends the session if it has expired, and reports whether it is still alive. It checks the clock
// because the timer fires late in a process that was frozen. The caller must hold s.mu.
func (s *session) isAlive() bool {
	if clock() >= s.until {
		s.endLocked(sessionLost(errSilent))
	}
	return s.endErr == nil
}
