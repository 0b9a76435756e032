// Package quorate is the client for Quorate's maps, locks, elections, queues and other primitives.
//
// [Connect] returns a [Client]. Its methods, such as [Client.Lock], and functions such as [MapOf] return
// handles without I/O. Clients, handles and grants are safe for concurrent use.
//
// # Calls
//
// A call waits until it succeeds or its context ends. A result that may be missing comes with a bool. A write
// is never sent twice: [RetryOf] says whether one that failed may have taken effect. A call that takes or
// acquires loses nothing if its context ends: it is withdrawn, or returns its result if it is too late to
// withdraw it. Every grant, such as a held lock or a task, has a [Lease]. A call that would end a grant makes
// it invalid, even if the service rejects that call's arguments.
//
// # When a node fails
//
// A client that connects directly moves its session to another node if its node stops, crashes, freezes or is
// cut off. It keeps its grants, and calls that read or wait for a grant continue. No call fails when a node
// shuts down gracefully. After any other failure, a write that was in flight fails with [ErrOutcomeUnknown].
//
// A move needs feature level 16, and must succeed before the grants expire. Otherwise they are lost, and the
// client opens a new session.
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
// Listings and watches are iterators. An error is their last item, except that they continue after an item
// that does not fit its type ([ErrUnreadable]). A listing begins when its loop does. A watch has begun when
// Watch returns, and lasts until its loop or its context ends. If the session is lost, a watch either
// continues without a gap or fails. So do [Log.Tail] and [Log.Consume]. [Election.Observe] continues with the
// current leadership.
//
// For [Log.Consume], an entry is done when the body of the loop returns, or when the next function of
// [iter.Pull2] is called again. To hand entries to other goroutines, use [Log.Tail] from [Log.Saved], and
// call [Log.Save].
package quorate

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"time"
)

// Config has the settings of a client. Each has a default.
type Config struct {
	// A client that is cut off or frozen for this long loses all that it holds: 0.5 s to 1 h. Default: 10 s.
	SessionTimeout time.Duration
	// Replaces the namespace of the URL.
	Namespace string
	// The client's name, as operators see it. Default: the host's name and the process id.
	Name string
	// The quorate executable, for a proxy that the client starts. Default: QUORATE_PROGRAM, or else a search
	// in PATH.
	Program string
	// The address and the secret of a proxy that is already running. Default: QUORATE_PROXY, and
	// QUORATE_PROXY_SECRET or the file that QUORATE_PROXY_SECRET_FILE names.
	Proxy, ProxySecret string
	// Identifies the user, unless the client uses a proxy that is already running. Default: the URL's
	// token_file, QUORATE_TOKEN, or the file that QUORATE_TOKEN_FILE names. If the token in the file changes,
	// the client switches to it within a second.
	Token string
	// Permits sending the token to another host without TLS.
	PlaintextToken bool
	// The TLS settings for a quorates+grpc URL. Default: the URL's ca, cert and key, or QUORATE_TLS_CA, _CERT
	// and _KEY.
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
	// The cluster is silent, or the session is moving. Grants last until they expire.
	Suspended State = "suspended"
	Lost      State = "lost" // Grants are lost. The client opens a new session as soon as it can.
	Closed    State = "closed"
)

// Client is a client of one cluster. It has one session at a time, and opens a new one when the session is
// lost.
type Client struct{ handle }

var errClosed = failure(ErrClientClosed, RetrySafe, "the client was closed", nil)

// Connect is [Config.Connect] with the default settings.
func Connect(ctx context.Context, url string) (*Client, error) { return Config{}.Connect(ctx, url) }

// Connect opens a session, or fails if no proxy or node answers. The context limits only the opening. A proxy
// answers even while its cluster is unreachable: see [Client.Reach].
//
// An empty URL stands for QUORATE_URL. quorate://host:port,host:port/namespace and quorates://… use a proxy:
// the one that is configured, or else a child process. quorate+grpc://… and quorates+grpc://… go to the ports
// that nodes serve with --grpc. The client tries all addresses of each host name, in random order.
func (c Config) Connect(ctx context.Context, url string) (*Client, error) {
	host, _ := os.Hostname() // The name is only for display.
	c.Name = cmp.Or(c.Name, fmt.Sprintf("%s/%d", host, os.Getpid()))
	c.SessionTimeout = cmp.Or(c.SessionTimeout, 10*time.Second)
	l := &link{route: route{Config: c}, closed: make(chan struct{})}
	if err := l.parse(cmp.Or(url, os.Getenv("QUORATE_URL"))); err != nil {
		return nil, err
	}
	l.ctx, l.close = context.WithCancel(context.Background())
	first := l.attempt(ctx, nil, nil)
	if first.err != nil {
		l.close()
		l.child.stop()
		return nil, first.err
	}
	l.latest.Store(first)
	go l.keepConnected()
	return &Client{handle{link: l}}, nil
}

// Close ends all grants, releases them, and stops a proxy that the client has started. It waits a few seconds
// at most; grants that it could not release expire. A lock with a delay cannot be acquired until that delay
// has passed. Close always returns nil.
//
// If the program's node is frozen, its locks stay held until the session expires. So release grants before
// you close the client.
func (h *Client) Close() error {
	h.link.close()
	<-h.link.closed
	return nil
}

// Together returns a view of the client whose primitives are stored together, so that one transaction can
// change them all. It shares the client's session.
func (h *Client) Together(key string) *Client {
	return &Client{handle{link: h.link, targetOptions: []Option{WithTogether(key)}}}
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
