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
// passed a health check.
func (s *session) watchPings(c *connection) {
	baseTime, timeout := s.link.firstAlarmTime(), s.link.SessionTimeout
	for delay := delayMin; c.ctx.Err() == nil; {
		isYoung := time.Since(c.openedAt) < timeout
		if !isYoung {
			s.alarmTime = baseTime
		}
		if waited, ok := s.agePings(c, 0); !ok {
			delay = delayMin
			select {
			case <-c.alarm.pinged:
			case <-c.ctx.Done():
			}
		} else if waited < s.alarmTime {
			began := time.Now()
			pause(c.ctx, min(alarmStep, s.alarmTime-waited))
			s.agePings(c, min(time.Since(began), 2*alarmStep)) // A pause of the program does not count.
		} else if better := s.link.findServing(c.ctx, c.endpoint); better == nil {
			delay = backOff(c.ctx, delay)
		} else if waited, _ := s.agePings(c, 0); waited < s.alarmTime {
			better.close()
		} else {
			if isYoung { // A false alarm fails the writes in flight, so wait longer next time.
				s.alarmTime = min(2*s.alarmTime, max(baseTime, timeout/3))
			}
			c.alarm.better = better
			c.cancel(errAlarm)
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

// findServing returns a connection to the first other node that reports good health, or nil.
func (l *link) findServing(ctx context.Context, current endpoint) (healthy *connection) {
	candidates := l.resolve(ctx, current)
	if len(candidates) > 1 {
		candidates = slices.DeleteFunc(candidates, func(e endpoint) bool { return e == current })
	} else { // A single address may be a balancer, which picks a node for each affinity value.
		candidates = slices.Repeat(candidates, balancerChecks)
	}
	ctx, cancel := context.WithTimeout(ctx, healthTime)
	defer cancel()
	var checks sync.WaitGroup
	var mu sync.Mutex
	for _, to := range candidates {
		checks.Go(func() {
			c, err := l.dial(to)
			if err != nil {
				return
			}
			isServing := c.isServing(ctx)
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
