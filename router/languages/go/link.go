package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

const (
	delayMin = 20 * time.Millisecond
	delayMax = time.Second
	// For this long after a connection is lost, a refusal fails no call, since new credentials may still
	// arrive.
	renewTime = 3 * time.Second
	closeTime = 3 * time.Second
	childTime = 4 * time.Second // A child that opens no session in this time is replaced.

	// The minimum timeout for one address, and the timeout for a whole round of addresses.
	addressTimeoutMin, roundTimeout = 2 * time.Second, 10 * time.Second
)

// link is the state that a client and all its handles share. It opens a new connection whenever one is lost.
type link struct {
	route
	ctx            context.Context
	close          context.CancelFunc
	closed         chan struct{}
	latest         atomic.Pointer[attempt]
	cluster        atomic.Pointer[string] // The id of the client's cluster; nil until a service has sent it.
	lostAt         time.Time              // When the latest connection was given up.
	failedEndpoint endpoint               // The endpoint of that connection.

	returns returnCounter
}

// attempt is the result of an attempt to connect: a connection, or the error that prevented it.
type attempt struct {
	session    *session // If there is no connection: the session that awaits a takeover, if any.
	connection *connection
	err        *Error
	isRefused  bool // Calls fail, rather than wait for the next attempt.
	mayFollow  bool // No other endpoint answers, so the client accepts a restored or recovered cluster.
	replaced   chan struct{}
}

// errRestored postpones an endpoint until all others have failed. The restore may be only a rehearsal.
var errRestored = errors.New("it has a restored copy of the cluster")

// keepConnected serves one connection after another until the client is closed.
func (l *link) keepConnected() {
	a := l.latest.Load()
	for delay := delayMin; l.ctx.Err() == nil; {
		var better *connection
		if c := a.connection; c != nil {
			if a.session.serve(c); time.Since(c.openedAt) > delayMax {
				delay = delayMin
			}
			l.lostAt, l.failedEndpoint, better = time.Now(), c.endpoint, c.alarm.better
		}
		if better != nil || delay == delayMin && a.session.awaitsTakeover() {
			delay = min(2*delay, delayMax) // The grants are expiring, so the first attempt does not wait.
		} else {
			delay = backOff(l.ctx, delay)
		}
		a = l.attempt(l.ctx, a.session, better)
		close(l.latest.Swap(a).replaced)
	}
	if a.connection != nil {
		a.session.serve(a.connection) // This tells the service that the client is closed.
	} else if a.session != nil {
		a.session.end(errClosed)
	}
	l.child.stop()
	close(l.closed)
}

// attempt tries each endpoint once, or only the better one that an alarm has found. It takes the previous
// session over if that is possible, and opens a new one otherwise.
func (l *link) attempt(ctx context.Context, previous *session, better *connection) *attempt {
	a := &attempt{replaced: make(chan struct{})}
	if previous.awaitsTakeover() {
		a.session = previous
	}
	var reasons []error
	var foreign []string // The addresses at which a node of another cluster has answered.
	mayBeOurs := false   // Whether a node has answered otherwise, or was too slow.
	isAlive := false     // Whether a node has answered otherwise.
	if oldChild := l.child; better != nil {
		reasons = append(reasons, a.open(ctx, better, roundTimeout/time.Duration(len(l.addresses))))
	} else if ctx.Err() == nil {
		endpoints, err := l.endpoints(ctx, l.failedEndpoint)
		openTimeout := roundTimeout / time.Duration(max(1, len(endpoints)))
		// The child is already running, so it needs no time to start.
		if oldChild != nil && oldChild == l.child {
			openTimeout = childTime
		}
		reasons = append(reasons, err)
		for at, firstTries := 0, len(endpoints); at < len(endpoints); at++ {
			to := endpoints[at]
			c, err := l.dial(to)
			if a.mayFollow = at >= firstTries-1 && !isAlive; err == nil {
				err = a.open(ctx, c, openTimeout)
			}
			if errors.Is(err, errRestored) && at < firstTries {
				endpoints = append(endpoints, to)
				continue
			} else if errors.Is(err, ErrClusterMismatch) {
				foreign = append(foreign, to.address)
			} else if !isOfTransport(err) {
				_, isAnswer := errors.AsType[*Error](err)
				mayBeOurs, isAlive = true, isAlive || isAnswer
			}
			if reasons = append(reasons, err); err == nil || isRefusal(err) || ctx.Err() != nil {
				break
			}
		}
	}
	if a.connection != nil {
		return a
	} else if ctx.Err() != nil {
		a.err = cancelledError(ctx, RetrySafe)
	} else if len(foreign) > 0 && !mayBeOurs && containsAll(foreign, l.addresses) {
		// One address is not enough, since a pod of another cluster may have inherited it.
		a.err = failure(ErrClusterMismatch, RetryNever, "another cluster has replaced the one that this client "+
			"used at "+strings.Join(l.addresses, ", ")+", as when `quorate dev` starts again without --data: "+
			"open a new client, or restart the program", nil)
		if a.isRefused = true; a.session != nil { // That cluster may grant the same locks to others.
			a.session.end(sessionLost(a.err))
		}
	} else if last := reasons[len(reasons)-1]; isRefusal(last) && errors.As(last, &a.err) {
		a.isRefused = time.Since(l.lostAt) > renewTime
	} else if last != nil {
		for i, reason := range reasons {
			if errors.Is(reason, ErrClusterMismatch) { // As a cause, it would make the outage look final.
				reasons[i] = errors.New(reason.Error())
			}
		}
		a.err = failure(ErrUnavailable, RetrySafe, "no session could be opened", errors.Join(reasons...))
	}
	if a.session != nil {
		a.session.onFailedRound(a.isRefused)
	}
	return a
}

func containsAll(items, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(one string) bool { return !slices.Contains(items, one) })
}

func isRefusal(err error) bool {
	return errors.Is(err, ErrPermissionDenied) || errors.Is(err, ErrInvalidArgument) ||
		errors.Is(err, ErrUpgradeNeeded)
}

// open takes the attempt's session over on that connection, or opens a new one. It closes a connection that
// it does not keep. If the service answers only after the session has expired, open returns nil without a
// connection.
func (a *attempt) open(ctx context.Context, c *connection, openTimeout time.Duration) error {
	s, l, isTakeover := a.session, c.link, a.session.awaitsTakeover()
	if openTimeout = max(openTimeout, addressTimeoutMin); isTakeover {
		s.generation++
		openTimeout = min(openTimeout, s.openTimeout)
	} else {
		s, a.session = newSession(l), nil
	}
	timer := time.AfterFunc(openTimeout, func() { c.cancel(errSilent) })
	defer timer.Stop()
	defer context.AfterFunc(ctx, func() { c.cancel(nil) })()
	stop := context.AfterFunc(s.ctx, func() { c.cancel(errSilent) })
	first, err := c.open(s)
	if known := l.cluster.Load(); err == nil && !a.mayFollow && known != nil && first.cluster != "" &&
		first.cluster != *known {
		err = errRestored
	}
	if err == nil {
		if !isTakeover {
			openTimeout = microseconds(first.until - clock())
		}
		timer.Reset(openTimeout)
		err = c.openCalls(isTakeover)
	}
	if stop(); err == nil {
		if s = s.attach(c, first); s != nil {
			a.session, a.connection = s, c
			return nil
		}
	}
	defer c.close()
	if err == nil || !isTakeover && c.id != "" && c.ctx.Err() != nil {
		return nil
	}
	if l.latest.Load() != nil { // The URL has worked before.
		err = asOutage(err)
	}
	l.child.kill() // The child may be frozen, and it holds nothing that the program may still use.
	return fmt.Errorf("%s: %w%s", c.endpoint, cmp.Or(context.Cause(c.ctx), err), l.hint(err))
}

// await returns an attempt whose connection takes calls. With failFast, it gives up when an attempt fails.
func (l *link) await(ctx context.Context, failFast bool) (*attempt, *Error) {
	for old := l.latest.Load(); l.ctx.Err() == nil; {
		a := l.latest.Load()
		if a.connection.isUsable() && a.session.ctx.Err() == nil {
			return a, nil
		} else if (a.isRefused || failFast && a.err != nil) && a != old {
			// Only a new failure counts: the credential files may have changed since the old attempt.
			return nil, a.err
		}
		select {
		case <-a.replaced:
		case <-l.ctx.Done():
		case <-ctx.Done():
			err := cancelledError(ctx, RetrySafe)
			if a.err != nil {
				err.Message += fmt.Sprintf(" (%v)", a.err)
			}
			return nil, err
		}
	}
	return nil, errClosed
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// backOff sleeps for a random time between half the delay and the delay, and returns the next delay.
func backOff(ctx context.Context, delay time.Duration) time.Duration {
	pause(ctx, delay/2+rand.N(delay/2))
	return min(2*delay, delayMax)
}
