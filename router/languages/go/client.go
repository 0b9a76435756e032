// Package quorate is the client for Quorate's maps, locks, elections, queues and other primitives.
//
// [Connect] returns a [Client]. Its methods, such as [Client.Lock], and functions such as [MapOf] return
// handles without I/O. Clients, handles and grants are safe for concurrent use.
//
// # Calls
//
// A call waits until it succeeds or its context ends. A result that may be missing comes with a bool. A write
// is never sent twice: [RetryOf] says whether one that failed may have taken effect. A call that takes or
// acquires loses nothing if its context ends: it is withdrawn, or returns its result after all. Whatever a
// program holds has a [Lease]. A call that would end a grant makes it invalid, even if the service rejects
// that call's arguments.
//
// # Comparing values
//
// CompareAndSet, Remove, Index, Contains and Check find a value in any stored form, including one that
// another language or an older struct wrote. After a miss, the client reads the stored candidates and
// retries, so Index prefers an element in the same form to an earlier one. A transaction reads first, without
// the changes of its earlier steps, and finds only the same form in a list or multimap. A value whose
// marshaler reads the clock never equals itself: update it with Compute.
//
// # Listings and watches
//
// Both are iterators. An error is their last item, except that they go on after an item that does not fit
// its type ([ErrUnreadable]). A listing begins with its loop. A watch has begun when Watch returns, and lasts
// until its loop or its context ends. It outlasts the loss of a session without a gap, or else fails.
//
// For [Log.Consume], an entry is done when the body of the loop returns, or when the next of [iter.Pull2] is
// called again. To hand entries to other goroutines, use [Log.Tail] from [Log.Saved], and call [Log.Save].
package quorate

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"time"
)

const (
	delayMin  = 20 * time.Millisecond
	delayMax  = time.Second
	renewTime = 3 * time.Second // For so long after a session, new credentials may still be on their way.
	closeTime = 3 * time.Second
	childTime = 4 * time.Second // A child that opens no session in this time is replaced.
)

// Config has the settings of a client. Each has a default.
type Config struct {
	// A client that is cut off or frozen for this long loses all that it holds: 0.5 s to 1 h. Default: 10 s.
	SessionTimeout time.Duration
	// Replaces the namespace of the URL.
	Namespace string
	// What operators see. Default: the host's name and the process id.
	Name string
	// The command quorate, for a proxy that the client starts. Default: QUORATE_PROGRAM, else found in PATH.
	Program string
	// The address and the secret of a proxy that runs already. Default: QUORATE_PROXY, and
	// QUORATE_PROXY_SECRET or the file that QUORATE_PROXY_SECRET_FILE names.
	Proxy, ProxySecret string
	// Identifies the user, except to a proxy that runs already. Default: the URL's token_file, QUORATE_TOKEN,
	// or the file that QUORATE_TOKEN_FILE names. Files are read again for each session.
	Token string
	// Permits sending the token to another host without TLS.
	PlaintextToken bool
	// For quorates+grpc. Default: the URL's ca, cert and key, or QUORATE_TLS_CA, _CERT and _KEY.
	TLS *tls.Config
	// Writes UUIDs, decimals, durations and sets in Go's own forms: bytes, nanoseconds and maps. Set it while
	// programs with a client of release 0.1.0 read these values, since they know no other forms.
	EarlierForms bool
}

// State describes a client's link to the cluster.
type State string

// The states of a client.
const (
	Connected State = "connected"
	Suspended State = "suspended" // The cluster does not answer. Grants last until their time runs out.
	Lost      State = "lost"      // Grants are lost. The client goes on as soon as it can.
	Closed    State = "closed"
)

// Client has one session at a time, and opens another when that is lost.
type Client struct{ handle }

// link is what a client and all its handles share.
type link struct {
	route
	ctx    context.Context
	close  context.CancelFunc
	closed chan struct{}
	latest atomic.Pointer[attempt]
	lostAt time.Time // When the latest session ended.

	returns returns
}

// attempt is a session, or why there is none.
type attempt struct {
	session  *session
	err      *Error
	refused  bool // Calls fail, rather than wait for the next attempt.
	replaced chan struct{}
}

var errClosed = failure(ErrClientClosed, RetrySafe, "the client was closed", nil)

// Connect is [Config.Connect] with the default settings.
func Connect(ctx context.Context, url string) (*Client, error) { return Config{}.Connect(ctx, url) }

// Connect opens a session, or fails if no proxy or node answers. The context limits only that. A proxy
// answers even while its cluster is away: see [Client.Reach].
//
// An empty URL stands for QUORATE_URL. quorate://host:port,host:port/namespace and quorates://… use a proxy:
// the one that is configured, or else a child process. quorate+grpc://… and quorates+grpc://… go to the ports
// that nodes serve with --grpc.
func (c Config) Connect(ctx context.Context, url string) (*Client, error) {
	host, _ := os.Hostname() // The name is only for display.
	c.Name = cmp.Or(c.Name, fmt.Sprintf("%s/%d", host, os.Getpid()))
	c.SessionTimeout = cmp.Or(c.SessionTimeout, 10*time.Second)
	l := &link{route: route{Config: c}, closed: make(chan struct{})}
	if err := l.parse(cmp.Or(url, os.Getenv("QUORATE_URL"))); err != nil {
		return nil, err
	}
	first := l.attempt(ctx)
	if first.err != nil {
		l.child.stop()
		return nil, first.err
	}
	l.ctx, l.close = context.WithCancel(context.Background())
	l.latest.Store(first)
	go l.keep()
	return &Client{handle{link: l}}, nil
}

// Close ends all grants, releases them, and stops a proxy that the client has started. It waits a few seconds
// at most; what it could not release expires. A lock with a delay stays closed for that long. It
// always returns nil.
func (h *Client) Close() error {
	h.link.close()
	<-h.link.closed
	return nil
}

// Together returns a view of the client whose primitives are stored together, so that one transaction can
// change them all. It shares the client's session.
func (h *Client) Together(key string) *Client {
	return &Client{handle{link: h.link, given: []Option{WithTogether(key)}}}
}

// State returns the state as of the latest ping. So a new client may be Suspended for a second.
// [Client.Reach] asks the cluster itself. Lost may be too brief for polling: to notice that entries of the
// session are gone, watch them.
func (h *Client) State() State {
	s := h.link.latest.Load().session
	if h.link.ctx.Err() != nil {
		return Closed
	} else if s == nil || s.ctx.Err() != nil {
		return Lost
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

// keep runs one session after another until the client is closed.
func (l *link) keep() {
	for delay := delayMin; ; close(l.latest.Swap(l.attempt(l.ctx)).replaced) {
		if s, began := l.latest.Load().session, time.Now(); s != nil {
			if s.run(); time.Since(began) > delayMax {
				delay = delayMin
			}
			l.lostAt = time.Now()
		}
		if delay = backOff(l.ctx, delay); l.ctx.Err() != nil {
			break
		}
	}
	l.child.stop()
	close(l.closed)
}

// attempt tries each address once.
func (l *link) attempt(ctx context.Context) *attempt {
	a := &attempt{replaced: make(chan struct{})}
	var reasons []error
	for range max(1, len(l.addresses)) {
		var err error
		if a.session, err = l.open(ctx); err == nil {
			return a
		} else if ctx.Err() != nil {
			a.err = cancelled(ctx, RetrySafe)
			return a
		} else if isRefusal(err) && errors.As(err, &a.err) {
			a.refused = time.Since(l.lostAt) > renewTime
			return a
		}
		reasons = append(reasons, err)
	}
	a.err = failure(ErrUnavailable, RetrySafe, "no session could be opened", errors.Join(reasons...))
	return a
}

func isRefusal(err error) bool {
	return errors.Is(err, ErrPermissionDenied) || errors.Is(err, ErrInvalidArgument)
}

func (l *link) open(ctx context.Context) (*session, error) {
	old := l.child
	conn, credentials, err := l.dial(ctx)
	if err != nil {
		return nil, err
	}
	s := &session{
		link: l, conn: conn, leases: map[int64]*Lease{}, calls: map[int64]*call{},
		pingNow: make(chan struct{}, 1), sendNow: make(chan struct{}, 1),
		// The pings are the second user of the first carrier.
		carriers: carriers{route: &l.route, address: l.address, current: &carrier{conn: conn, users: 2}},
	}
	s.ctx, s.cancel = context.WithCancelCause(credentials)
	patience := max(2*time.Second, 10*time.Second/time.Duration(max(1, len(l.addresses))))
	if old != nil && old == l.child { // It has started long ago.
		patience = childTime
	}
	s.expiry = time.AfterFunc(patience, func() { s.cancel(errors.New("the service did not answer in time")) })
	defer context.AfterFunc(ctx, func() { s.cancel(nil) })()
	if err := s.open(); err != nil && (s.id == "" || s.ctx.Err() == nil) {
		defer s.disconnect()
		l.child.kill() // It may be frozen, and it holds nothing that the program may still use.
		return nil, fmt.Errorf("%s: %w%s", l.address, cmp.Or(context.Cause(s.ctx), err), l.hint(err))
	} else if err != nil { // The service has answered, but so late that the session is over.
		s.disconnect()
		return nil, nil
	}
	return s, nil
}

// await returns a session that has not failed yet. With once, it gives up when an attempt to open one fails.
func (l *link) await(ctx context.Context, once bool) (*session, *Error) {
	for old := l.latest.Load(); l.ctx.Err() == nil; {
		a := l.latest.Load()
		if a.session != nil && a.session.ctx.Err() == nil {
			return a.session, nil
		} else if (a.refused || once && a.err != nil) && a != old { // The files may have changed since the old one.
			return nil, a.err
		}
		select {
		case <-a.replaced:
		case <-l.ctx.Done():
		case <-ctx.Done():
			err := cancelled(ctx, RetrySafe)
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

// backOff waits for about that delay, and returns the next.
func backOff(ctx context.Context, delay time.Duration) time.Duration {
	pause(ctx, delay/2+rand.N(delay/2))
	return min(2*delay, delayMax)
}
