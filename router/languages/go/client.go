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
// cut off. It keeps its grants, and calls that read or wait for a grant continue. When a node shuts down
// gracefully, only a group's send and a round's leave can fail. After any other failure, a write that was in
// flight fails with [ErrOutcomeUnknown].
//
// A move must succeed before the grants expire. Otherwise they are lost, and the client opens a new session.
//
// If another cluster answers at all addresses, calls and streams fail with [ErrClusterMismatch]. The client
// does continue on a cluster that was restored or recovered from its own.
//
// A direct client leaves a silent node if another one is healthy: after 2 s, or a tenth of the session
// timeout if that is longer.
//
// A session also loses its grants if it has so many that the move outlasts their lease, such as 28,000 locks
// on a busy host, or if its node hung during a transaction across groups that acquires something. A longer
// session timeout helps. It loses them, too, if it has over 1.5 MiB of grants in one group. A proxy avoids
// all three cases.
//
// A listing fails in a move if it has delivered only a part. So does a watch that is still delivering its
// initial listing, or that was given a revision and is waiting for its primitive to be created.
//
// Withdrawing a call that takes or acquires can make it outlast its timeout: by a second in an outage, or by
// the session timeout if the proxy or node is frozen.
//
// A group's send and a round's leave cannot change nodes. An orderly move waits up to 15 s for them, or 2 s
// once the session's token has ended. Then their outcome is unknown, as it is when their node has been
// removed.
//
// # Tokens and certificates
//
// If the token that a direct client still uses expires or is revoked, calls in flight get their results, and
// the others wait up to 3 s for a valid token. If its certificate is revoked, calls end as in a crash of its
// node, and later ones wait as in an outage.
//
// A direct client says that a revocation list "cannot be read" if the list has version 1, which "openssl ca
// -gencrl" writes without crlnumber. A proxy has no such limit.
//
// # Publishing a program or library
//
// A replace line in go.mod must point to a checkout of Quorate, and Go ignores that line in a library. A user
// of your library who lacks it gets the error: malformed module path "quorate". After "go mod vendor" the
// checkout is no longer needed. "go install PACKAGE@VERSION" cannot build such a program.
//
// # Reads and watches, compared with Python
//
// If your values are close to 1 MiB, reading a few at a time is faster than reading dozens at once.
//
// A write may return before its event reaches the same program's watch. A read that is not linearizable may
// return older state than that watch has already delivered. A session's first read in each Raft group needs a
// quorum, and the position for a causal read covers only the current session.
//
// A watch of a primitive that does not exist yet polls for it about once a second. It gets all events since
// the creation, but misses a primitive that is created and deleted between two polls. An event has no
// previous value if that value was null.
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
