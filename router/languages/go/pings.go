package quorate

import (
	"cmp"
	"errors"
	"time"
)

// promise is the service's answer to a ping. It says until when the program may rely on the session and on
// each grant.
type promise struct {
	session, outage, trouble    string
	cluster                     string
	state                       State
	apiVersion, pingedAt, until int64
	held, heldUntil             []int64
	isMovable, isLeaving        bool
}

func (c *connection) nextPromise() (p promise, err error) {
	data, err := receive(c.pings)
	if err != nil {
		return p, err
	}
	f := new(reader).read(data)
	for f.next() {
		switch f.number {
		case openResponseSession:
			getStr(f, &p.session)
		case openResponseOutage:
			getStr(f, &p.outage)
		case openResponseTrouble:
			getStr(f, &p.trouble)
		case openResponseCluster:
			p.cluster = string(f.data)
		case openResponseState:
			p.state = State(f.data)
		case openResponseApiVersion:
			getInt(f, &p.apiVersion)
		case openResponseClock:
			getInt(f, &p.pingedAt)
		case openResponseUntil:
			getInt(f, &p.until)
		case openResponseHeld:
			getPacked(getInt)(f, &p.held)
		case openResponseHeldUntil:
			getPacked(getInt)(f, &p.heldUntil)
		case openResponseIsMovable:
			getBool(f, &p.isMovable)
		case openResponseIsLeaving:
			getBool(f, &p.isLeaving)
		}
	}
	if f.err != nil || len(p.held) != len(p.heldUntil) {
		return p, errors.New("the service has sent a damaged promise")
	}
	return p, nil
}

func (s *session) receivePromise(c *connection) error {
	p, err := c.nextPromise()
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.applyPromise(c, p)
	}
	return err
}

// applyPromise applies a promise: it renews the session and its grants. The caller must hold s.mu.
func (s *session) applyPromise(c *connection, p promise) {
	if p.cluster != "" {
		s.link.cluster.Store(&p.cluster)
	}
	if s.endErr != nil {
		return
	}
	now := clock()
	s.state, s.outage, s.apiVersion, s.until, s.isMovable = p.state, p.outage, p.apiVersion, p.until, p.isMovable
	if s.expiry == nil {
		s.expiry = time.AfterFunc(microseconds(p.until-now), func() { s.end(sessionLost(errSilent)) })
	} else {
		s.expiry.Reset(microseconds(p.until - now))
	}
	for i, id := range p.held {
		if l := s.leases[id]; l != nil {
			l.missedMessages = false // The node has confirmed the claim.
			if p.heldUntil[i] == 0 || l.pendingExtends == 0 && p.pingedAt > l.extendedAt {
				l.setUntil(p.heldUntil[i], now)
			}
		}
	}
	if p.trouble == "" {
		c.alarm.onAnswer(p.pingedAt)
	}
	if p.isLeaving {
		s.leave(c)
	}
}

// writePing writes a ping that lists the valid grants, and returns the ping's time. The caller must hold
// s.mu.
func (s *session) writePing(w *writer) int64 {
	now := clock()
	for id, l := range s.leases {
		if l.check(now); l.endErr == nil {
			putInt(w, openRequestHeld, id)
		}
	}
	putInt(w, openRequestClock, now)
	return now
}

// firstPing returns the messages that open the session, or take it over.
func (s *session) firstPing() [][]byte {
	var w writer
	putSeconds(&w, openRequestTimeout, s.link.SessionTimeout)
	putStr(&w, openRequestName, s.link.Name)
	if s.link.Namespace != "" {
		putStr(&w, openRequestNamespace, s.link.Namespace)
	}
	putStr(&w, openRequestCluster, *cmp.Or(s.link.cluster.Load(), new("")))
	if s.secret != nil {
		putBytes(&w, openRequestSecret, s.secret)
		putInt(&w, openRequestGeneration, s.generation)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writePing(&w)
	return s.addClaims(w)
}

func (s *session) sendPings(c *connection) {
	period := min(time.Second, s.link.SessionTimeout/10)
	ticker := time.NewTicker(period)
	defer ticker.Stop()
	for isClosing := false; !isClosing; {
		select {
		case <-ticker.C:
			s.countStall(period)
		case <-s.pingNow:
		case <-c.ctx.Done():
			return
		}
		var w writer
		s.mu.Lock()
		if sent := s.writePing(&w); s.isMovable {
			c.alarm.onPing(sent)
		}
		isClosing = s.endErr != nil && s.link.ctx.Err() != nil
		s.mu.Unlock()
		putBool(&w, openRequestClose, isClosing)
		putBool(&w, openRequestWantsToLeave, c.wantsToLeave.Load())
		if c.pings.SendMsg(w.data) != nil {
			return // The receiving goroutine reports the error.
		}
	}
}
