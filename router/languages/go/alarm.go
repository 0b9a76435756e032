package quorate

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

const (
	alarmStep     = 100 * time.Millisecond
	healthTime    = time.Second
	awaitedMax    = 64
	statusServing = 1 // The status of a healthy node in grpc.health.v1.

	// The number of parallel health checks through a load balancer. It may send a check to the silent node,
	// and the grants expire after only a few rounds of checks.
	balancerChecks = 4
)

var errAlarm = errors.New("the node is silent or cut off, and another one serves")

// alarm notices a node that is frozen or cut off, while the session's grants still have time to move.
type alarm struct {
	pinged  chan struct{}
	awaited []awaitedPing // Oldest first. The session's mutex guards it.
	better  *connection   // The node to move to. Read it only after the session has left the connection.
}

// awaitedPing is a ping that has no answer yet, or whose answer reports trouble.
type awaitedPing struct {
	sent   int64
	waited time.Duration
}

func (a *alarm) onPing(sent int64) {
	if len(a.awaited) < awaitedMax {
		a.awaited = append(a.awaited, awaitedPing{sent: sent})
	}
	wake(a.pinged)
}

func (a *alarm) onAnswer(sent int64) {
	a.awaited = slices.DeleteFunc(a.awaited, func(p awaitedPing) bool { return p.sent <= sent })
}

// firstAlarmTime returns how long a ping may initially wait for a healthy answer. The time grows with the
// session timeout, so that a program can tolerate a node that is only busy.
func (l *link) firstAlarmTime() time.Duration {
	return max(time.Second, min(l.SessionTimeout/5, 2*time.Second), l.SessionTimeout/10)
}

// watchPings abandons the connection if its pings get no healthy answer, but only once another node has
// passed a health check. The search for that node begins after half the time, since it fails no call.
func (s *session) watchPings(c *connection) {
	baseTime, timeout := s.link.firstAlarmTime(), s.link.SessionTimeout
	var search *search
	defer func() { search.stop() }()
	for c.ctx.Err() == nil {
		isYoung := time.Since(c.openedAt) < timeout
		if !isYoung {
			s.alarmTime = baseTime
		}
		waited, ok := s.agePings(c, 0)
		if !ok || waited < s.alarmTime/2 {
			search.stop()
			search = nil
		} else if search == nil {
			search = s.link.startSearch(c)
		}
		if !ok {
			select {
			case <-c.alarm.pinged:
			case <-c.ctx.Done():
			}
		} else if waited < s.alarmTime {
			began := time.Now()
			pause(c.ctx, min(alarmStep, s.alarmTime-waited))
			s.agePings(c, min(time.Since(began), 2*alarmStep)) // A pause of the program does not count.
		} else if !search.isDone(alarmStep) || search.found == nil {
			continue
		} else if waited, _ := s.agePings(c, 0); waited >= s.alarmTime {
			if isYoung { // A false alarm fails the writes in flight, so wait longer next time.
				s.alarmTime = min(2*s.alarmTime, max(baseTime, timeout/3))
			}
			c.alarm.better, search.found = search.found, nil
			c.cancel(errAlarm)
		}
	}
}

// search looks for a healthy node in the background.
type search struct {
	cancel context.CancelFunc
	done   chan struct{}
	found  *connection // Read it only when the search is done. It is nil if the search was cancelled.
}

func (l *link) startSearch(c *connection) *search {
	ctx, cancel := context.WithCancel(c.ctx)
	s := &search{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(s.done)
		for delay := delayMin; ctx.Err() == nil; delay = backOff(ctx, delay) {
			if s.found = l.findServing(ctx, c.endpoint); s.found != nil {
				return
			}
		}
	}()
	return s
}

// isDone waits for the search's end, for at most that long.
func (s *search) isDone(patience time.Duration) bool {
	select {
	case <-s.done:
		return true
	case <-time.After(patience):
		return false
	}
}

// stop ends the search, and closes the connection that it has found. The search may be nil.
func (s *search) stop() {
	if s != nil {
		s.cancel()
		if <-s.done; s.found != nil {
			s.found.close()
		}
	}
}

// agePings adds time to the awaited pings, and returns how long the oldest has waited. It returns false if
// there is none, or if an alarm cannot help.
func (s *session) agePings(c *connection, elapsed time.Duration) (time.Duration, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(c.alarm.awaited) == 0 || !s.isMovable || s.endErr != nil || c.isLeaving.Load() {
		return 0, false
	}
	for i := range c.alarm.awaited {
		c.alarm.awaited[i].waited += elapsed
	}
	return c.alarm.awaited[0].waited, true
}

// findServing returns a connection to the first other node that reports good health, or nil. All sessions of
// a frozen node search at once, so it asks one random node first, and does not give up a slow connection.
func (l *link) findServing(ctx context.Context, current endpoint) (healthy *connection) {
	candidates, timeout := l.resolve(ctx, current), 3*healthTime
	if len(candidates) > 1 {
		candidates = slices.DeleteFunc(candidates, func(e endpoint) bool { return e == current })
	} else { // A single address may be a balancer, which picks a node for each affinity value.
		candidates, timeout = slices.Repeat(candidates, balancerChecks), healthTime
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var checks sync.WaitGroup
	var mu sync.Mutex
	for i, to := range candidates {
		checks.Go(func() {
			if i > 0 && !to.isSole {
				pause(ctx, healthTime/2)
			}
			if ctx.Err() != nil {
				return
			}
			c, err := l.dial(to)
			if err != nil {
				return
			}
			isServing := c.isServing(ctx)
			for !isServing && !to.isSole && ctx.Err() == nil {
				pause(ctx, 2*alarmStep)
				isServing = c.isServing(ctx)
			}
			mu.Lock()
			defer mu.Unlock()
			if isServing && healthy == nil {
				healthy = c
				cancel()
			} else {
				c.close()
			}
		})
	}
	checks.Wait()
	return healthy
}

func (c *connection) isServing(ctx context.Context) bool {
	check, cancel := context.WithCancel(c.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	var response []byte
	if c.first.conn.Invoke(check, "/grpc.health.v1.Health/Check", []byte{}, &response) != nil {
		return false
	}
	f := new(reader).read(response)
	return f.next() && f.number == firstField && f.bits == statusServing
}
