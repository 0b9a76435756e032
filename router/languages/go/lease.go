package quorate

import (
	"context"
	"errors"
	"time"
)

// Lease is the part of every grant that says whether the program may still rely on it. It ends before the
// cluster grants the same thing to another client, and once it is lost it stays lost. It moves with its
// session to another node.
type Lease struct {
	handle
	session *session
	held    int64
	ticket  []byte
	// It is a lock with a delay. Once it is lost, the client leaves it to the service, which applies the delay.
	hasDelay bool

	// The session's mutex guards the rest.
	until          int64
	endErr         error
	isEndConfirmed bool  // The service has confirmed that the grant has ended.
	isRevoked      bool  // The service took the grant away before its time had run out.
	pendingEnds    int   // The number of transactions in progress that would end the grant.
	pendingExtends int   // The number of timeout changes in progress.
	extendedAt     int64 // Answers to pings sent up to this time may not reflect the new timeout.
	ctx            context.Context
	cancel         context.CancelCauseFunc
	timer          *time.Timer

	missedMessages bool // A Receive has lost its result, so the next node must deliver open messages again.
}

// hold attaches a newly decoded grant to the session, whose pings then renew it.
func (s *session) hold(l *Lease) {
	var target writer
	putInt(&target, heldTargetHeld, l.held)
	l.session, l.handle = s, handle{link: s.link, target: target.data, lease: l}
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.endErr = s.endErr; l.endErr == nil {
		s.leases[l.held] = l
	}
}

func (l *Lease) asLease() *Lease { return l }

// Valid reports whether the program may rely on the grant now.
func (l *Lease) Valid() bool { return l.Err() == nil }

func (l *Lease) isLost() bool { return errors.Is(l.Err(), ErrSessionLost) }

func (l *Lease) wasRevoked() bool {
	l.session.mu.Lock()
	defer l.session.mu.Unlock()
	return l.isRevoked && errors.Is(l.endErr, ErrSessionLost)
}

// Err is nil while the grant is valid. Then it is [ErrReleased], [ErrClientClosed], or [ErrSessionLost] for
// any kind of loss.
func (l *Lease) Err() error {
	l.session.mu.Lock()
	defer l.session.mu.Unlock()
	return l.check(clock())
}

// Remaining returns for how long the grant is safe without a renewal from the cluster; 0 if it has ended.
func (l *Lease) Remaining() time.Duration {
	l.session.mu.Lock()
	defer l.session.mu.Unlock()
	if now := clock(); l.check(now) == nil {
		return microseconds(l.until - now)
	}
	return 0
}

// Context returns a context that ends with the grant. [context.Cause] then gives [Lease.Err].
//
// A transaction that would end the grant ends the context at once. If it is not applied, ask for a new one.
func (l *Lease) Context() context.Context {
	l.session.mu.Lock()
	defer l.session.mu.Unlock()
	now := clock()
	err := l.check(now)
	if l.ctx == nil {
		l.ctx, l.cancel = context.WithCancelCause(context.Background())
		l.timer = time.AfterFunc(microseconds(l.until-now), func() {
			l.session.mu.Lock()
			defer l.session.mu.Unlock()
			l.setUntil(l.until, clock())
		})
	}
	ctx := leaseContext{l.ctx, l}
	if err != nil {
		l.interrupt(err)
	}
	return ctx
}

// leaseContext checks the clock at each use, because the timer fires late in a process that was frozen.
type leaseContext struct {
	context.Context
	lease *Lease
}

func (c leaseContext) Done() <-chan struct{} { c.lease.Valid(); return c.Context.Done() }
func (c leaseContext) Err() error            { c.lease.Valid(); return c.Context.Err() }

// briefly makes a call that ends the grant, and waits at most the session timeout for it.
func (l *Lease) briefly(release func(context.Context) (bool, error)) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), l.link.SessionTimeout)
	defer cancel()
	return release(ctx)
}

func microseconds(n int64) time.Duration { return time.Duration(n) * time.Microsecond }

// Callers of the following functions must hold the session's mutex.

// check ends the lease if it has expired, and returns nil if it is valid.
func (l *Lease) check(now int64) error {
	if l.endErr == nil && now >= l.until {
		l.end(failure(ErrSessionLost, RetryNever, "the grant was taken away, or its time has run out", nil))
	}
	if l.pendingEnds > 0 {
		return ErrReleased
	}
	return l.endErr
}

// needsNoRelease reports whether the grant is known to have ended, or must end with its delay.
func (l *Lease) needsNoRelease() bool {
	return l.isEndConfirmed || l.hasDelay && errors.Is(l.check(clock()), ErrSessionLost)
}

func (l *Lease) setUntil(until, now int64) {
	l.check(now) // A late renewal must not revive an expired lease.
	if l.endErr == nil && until == 0 {
		l.isRevoked = true
	}
	l.until = until
	if l.check(now) == nil && l.ctx != nil {
		l.timer.Reset(microseconds(until - now))
	}
}

func (l *Lease) end(cause error) {
	if l.endErr == nil {
		l.endErr = cause
		delete(l.session.leases, l.held)
		l.interrupt(cause)
	}
}

func (l *Lease) interrupt(cause error) {
	if l.ctx != nil {
		l.cancel(cause)
		l.timer.Stop()
		l.ctx = nil
	}
}

// prepare ends, suspends or shortens the request's leases before it is sent, on the assumption that the
// request takes effect.
func (r *request) prepare(isStep bool) {
	for _, l := range r.leases {
		switch {
		case r.limit != nil:
			now := clock()
			l.pendingExtends++
			if *r.limit > 0 { // The service rejects a timeout of 0 or less.
				l.setUntil(min(l.until, now+r.limit.Microseconds()/100*98), now)
			}
		case r.method.ends && isStep:
			l.pendingEnds++
			l.interrupt(ErrReleased)
		case r.method.ends:
			l.end(ErrReleased)
		}
	}
	for _, step := range r.steps {
		step.prepare(true)
	}
}

// settle updates the request's leases once the outcome of the request is known.
func (r *request) settle(isStep bool, e *Error) {
	for _, l := range r.leases {
		switch {
		case r.limit != nil:
			l.pendingExtends--
			l.extendedAt = clock()
			wake(l.session.pingNow)
		case r.method.ends && isStep:
			l.pendingEnds--
			if e == nil {
				l.end(ErrReleased)
				// The answer to a ping may have reported the release as a loss.
				l.endErr, l.isEndConfirmed = ErrReleased, true
			} else if e.Retry != RetrySafe && e.Kind != ErrNotApplied && e.Kind != ErrInvalidArgument {
				l.end(ErrReleased)
			}
		case r.method.ends && e == nil && r.method.splits == 0:
			l.isEndConfirmed = true
		}
	}
	for _, step := range r.steps {
		step.settle(true, e)
	}
}
