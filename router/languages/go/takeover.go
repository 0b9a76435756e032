package quorate

import (
	"maps"
	"slices"
	"time"
)

// A movable session that has lost its connection opens another, with the same secret and a higher generation.
// That node fences the previous one, keeps the grants that the session claims, and releases all others. So
// a grant that the program relies on must never be missing from the claims.

const (
	// The timeout for each address. It is short, since grants expire soon after a node freezes.
	takeoverTime = 1500 * time.Millisecond
	claimBytes   = 1 << 20
)

// detach prepares a takeover, or ends a session that cannot move. During a takeover, each grant stays valid
// until its latest promise expires.
func (s *session) detach(cause error) {
	s.mu.Lock()
	if !s.isMovable {
		s.endLocked(sessionLost(cause))
	}
	if s.isAlive() {
		s.state, s.isDetached, s.openTimeout = Suspended, true, max(takeoverTime, s.link.SessionTimeout/10)
	}
	for _, c := range s.calls {
		r := c.request
		if c.weight == 0 {
			continue
		} else if r.method.receives {
			r.lease.missedMessages = true
		}
		for _, step := range r.steps {
			if step.method.ends { // The transaction may have ended these grants, so do not claim them.
				for _, l := range step.leases {
					l.end(ErrReleased)
				}
			}
		}
		if r.method.reads {
			s.markUnsent(c)
		} else if c.isGivenUp {
			s.abandon(c)
		}
	}
	s.mu.Unlock()
	s.decoding.Wait() // A caller may have a grant that is not in s.leases yet.
}

// awaitsTakeover reports whether the session has lost its connection and can still move. The session may be
// nil.
func (s *session) awaitsTakeover() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isDetached && s.isAlive()
}

// addClaims adds the claims to a first ping, and returns as many messages as the claims need. The caller
// must hold s.mu.
func (s *session) addClaims(w writer) (messages [][]byte) {
	claimed := maps.Clone(s.leases)
	for _, c := range s.calls {
		if m := c.request.method; m.ends && (c.weight == 0 || m.repeats) {
			for _, l := range c.request.leases {
				claimed[l.held] = l
			}
		}
	}
	for _, l := range claimed {
		if len(w.data)+len(l.ticket) > claimBytes {
			putBool(&w, openRequestHasMoreClaims, true)
			messages, w = append(messages, w.data), writer{}
		}
		start := len(w.data)
		putInt(&w, claimHeld, l.held)
		putBytes(&w, claimTicket, l.ticket)
		putBool(&w, claimIsReceiving, l.missedMessages)
		w.enclose(openRequestClaims, start)
	}
	return append(messages, w.data)
}

// attach continues on a connection that has sent its first promise. It returns the session that the
// connection serves: a new one if the node has taken nothing over, and nil if the promise came too late.
func (s *session) attach(c *connection, first promise) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isDetached && !first.isMovable {
		s.endLocked(failure(ErrSessionLost, RetryNever, "the session ended: the next node cannot take it over", nil))
		next := newSession(s.link)
		next.secret, next.generation = s.secret, s.generation
		return next.attach(c, first)
	} else if s.isDetached && !s.isAlive() {
		return nil
	}
	s.isDetached, s.urgent, s.queued, s.stallTime = false, nil, nil, 0
	s.applyPromise(c, first)
	for _, id := range slices.Sorted(maps.Keys(s.calls)) {
		switch call := s.calls[id]; {
		case call.weight > 0 && !call.request.method.repeats:
			s.finish(call, outcomeUnknown("the connection was lost"))
		case call.weight == 0 && call.request.needs.apiVersion > s.apiVersion:
			s.finish(call, call.request.needs.unmetError())
		default:
			call.isRepeated = call.isRepeated || call.weight > 0
			s.markUnsent(call)
			s.enqueue(call)
		}
	}
	wake(s.sendNow)
	return s
}

// onFailedRound records a round in which no address took the session over, and doubles the timeout. Calls
// that must not wait for the next round return to [link.await], which reports the reason.
func (s *session) onFailedRound(isRefused bool) {
	s.openTimeout = min(2*s.openTimeout, roundTimeout)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.calls {
		if r := c.request; c.weight == 0 && !c.isRepeated && len(r.leases) == 0 && (isRefused || r.method.probes) {
			s.finish(c, errUnsent)
		}
	}
}

// fixRepeatedResult corrects the result of a repeated call that ends grants: its first attempt may already
// have ended them.
func fixRepeatedResult(m *method, r result) result {
	var answers []bool // Protobuf omits a single false result.
	for f := new(reader).read(r.response); f.next(); {
		if f.number == firstField {
			getPacked(getBool)(f, &answers)
		}
	}
	switch {
	case r.err != nil:
		if r.err.Retry == RetrySafe {
			r.err.Retry = RetryAmbiguous
		}
	case m.releases:
		var w writer
		putBool(&w, firstField, true)
		r.response = w.data
	case len(answers) == 0 && m.splits == 0 || slices.Contains(answers, false):
		r.err = outcomeUnknown("the connection was lost, and the task has ended since")
	}
	return r
}
