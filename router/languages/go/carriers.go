package quorate

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"
)

const (
	redialTime  = time.Second // The minimum time between two new carriers.
	failuresMax = 5           // After this many failed carriers in a row, the other addresses are tried.
)

// carrier is a connection on which a session opens its listings and watches.
type carrier struct {
	conn  *grpc.ClientConn
	users int // Its open streams, plus one while it is the current carrier. The connection closes at 0.
}

// carriers chooses the connection for each listing and watch of a session.
//
// A load balancer may keep serving the pings on a connection that accepts no new streams. New streams then
// get a new connection, with the current TLS files. Another address is the last resort, because the session
// must move, or end, if that address leads to another node.
type carriers struct {
	route *route

	mu       sync.Mutex
	current  *carrier // Nil once the session has left the node.
	endpoint endpoint
	dialedAt time.Time
	fault    error // Why the current carrier cannot open streams; nil if it can.
	failures int
}

// acquire returns the carrier for a new stream, and keeps it open until ctx ends. It returns nil if the
// session has left the node.
func (c *carriers) acquire(ctx context.Context) *carrier {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil {
		return nil
	}
	// gRPC would reconnect an idle connection by itself, but with the old certificate.
	isStale := c.fault != nil || c.current.conn.GetState() == connectivity.Idle
	if isStale && c.route.isDirect && time.Since(c.dialedAt) >= redialTime {
		c.redial()
	}
	chosen := c.current
	chosen.users++
	context.AfterFunc(ctx, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		chosen.release()
	})
	return chosen
}

func (c *carriers) redial() {
	if c.fault != nil {
		if c.failures++; c.failures >= failuresMax {
			addresses := slices.Compact(slices.Sorted(slices.Values(c.route.addresses)))
			c.endpoint = endpoint{address: addresses[(slices.Index(addresses, c.endpoint.address)+1)%len(addresses)]}
		}
	}
	// The session's pings use another connection, so they would not show that this one has fallen silent.
	period := max(10*time.Second, c.route.SessionTimeout)
	keepAlive := grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: period, Timeout: period})
	conn, err := c.route.connect(c.endpoint, keepAlive)
	c.dialedAt, c.fault = time.Now(), err
	// After an error, keep the old carrier: the TLS files may be only partly renewed, and the old certificate
	// may still work.
	if err == nil {
		c.current.release()
		c.current = &carrier{conn: conn, users: 1}
	}
}

// report records why a stream did not reach the service, or nil if it did.
func (c *carriers) report(used *carrier, fault error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if used != c.current {
		return
	}
	if c.fault = fault; fault == nil {
		c.failures = 0
	}
}

// close releases the current carrier, and the carrier of the pings. Each stays open until its last stream
// ends.
func (c *carriers) close(pings *carrier) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pings.release()
	c.current.release()
	c.current = nil
}

// release removes one user, and closes the connection after the last one. The caller must hold carriers.mu.
func (c *carrier) release() {
	if c.users--; c.users == 0 {
		c.conn.Close()
	}
}
