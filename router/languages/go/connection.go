package quorate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

const (
	// The number of test calls. A load balancer that picks one of two nodes at random passes all of them only
	// once in 256 times.
	probes    = 8
	leaveTime = 3 * time.Second // How long a node that shuts down gets to finish its calls and listings.
	tokenTime = time.Second     // The interval between two reads of the token file.

	authorization = "authorization"
)

// connection links a session to one node or proxy, with a stream for pings and one for calls.
type connection struct {
	link     *link
	endpoint endpoint
	id       string // The session's id at this service.
	openedAt time.Time

	first        *carrier
	pings, batch grpc.ClientStream
	ctx          context.Context // Ends when the connection is given up.
	cancel       context.CancelCauseFunc
	isLeaving    atomic.Bool // The node stops or the session must move, so no more calls are sent.
	wantsToLeave atomic.Bool // Pings ask the node to signal when the session can move without failing a call.
	alarm        alarm

	carriers carriers
	feeds    context.Context // The context of listings and watches, which may outlast ctx.
	endFeeds context.CancelFunc
}

// dial reads the credentials, and returns a connection that connects at its first use.
func (l *link) dial(to endpoint) (*connection, error) {
	headers, err := l.headers()
	if err != nil {
		return nil, err
	}
	conn, err := l.connect(to)
	if err != nil {
		return nil, err
	}
	first := &carrier{conn: conn, users: 2} // The pings are its second user.
	c := &connection{
		link: l, endpoint: to, first: first, alarm: alarm{pinged: make(chan struct{}, 1)},
		carriers: carriers{route: &l.route, endpoint: to, current: first},
	}
	c.ctx, c.cancel = context.WithCancelCause(metadata.NewOutgoingContext(context.Background(), headers))
	c.feeds, c.endFeeds = context.WithCancel(metadata.NewOutgoingContext(l.ctx, headers))
	return c, nil
}

// openStream opens a gRPC stream and sends its first message. It calls the function that writes this message
// only once it is connected.
func openStream(
	ctx context.Context, conn *grpc.ClientConn, path string, writeFirst func(*writer),
) (grpc.ClientStream, error) {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, path)
	if err == nil {
		var w writer
		writeFirst(&w)
		err = stream.SendMsg(w.data)
	}
	if err != nil && err != io.EOF { // After io.EOF, the next receive reports the reason.
		return nil, transportError(err)
	}
	return stream, nil
}

// open sends the session's first ping, and returns the first promise. It refuses a service that is too old,
// since that would silently ignore options.
func (c *connection) open(s *session) (promise, error) {
	var messages [][]byte
	var err error
	c.pings, err = openStream(c.ctx, c.first.conn, "/quorate.v1.SessionService/Open", func(w *writer) {
		messages = s.firstPing()
		w.data = messages[0]
	})
	if err != nil {
		return promise{}, err
	}
	for _, message := range messages[1:] {
		_ = c.pings.SendMsg(message) // If that fails, receiving tells why.
	}
	first, err := c.nextPromise()
	c.id, c.openedAt = first.session, time.Now()
	if err == nil && first.apiVersion < apiVersionMin {
		return first, failure(ErrUpgradeNeeded, RetrySafe, fmt.Sprintf("the proxy or node at %s is too old "+
			"for this client: upgrade it to release 1.3 or later", c.endpoint), nil)
	}
	return first, err
}

// openCalls opens the stream for calls. The test calls would cost a node more than a takeover itself, so a
// takeover makes them only at a sole address, which is probably a balancer.
func (c *connection) openCalls(isTakeover bool) (err error) {
	if c.batch, err = c.openBatch(); err == nil && c.link.isDirect && (!isTakeover || c.endpoint.isSole) {
		err = c.probe()
	}
	return err
}

func (c *connection) openBatch() (grpc.ClientStream, error) {
	return openStream(c.ctx, c.first.conn, "/quorate.v1.SessionService/Batch", func(w *writer) {
		putStr(w, batchRequestSession, c.id)
	})
}

// probe makes empty calls, to find a balancer that sends some of them to nodes without this session.
func (c *connection) probe() (err error) {
	var calls [probes]grpc.ClientStream
	for i := range calls {
		if calls[i], err = c.openBatch(); err != nil {
			return err
		}
		_ = calls[i].CloseSend() // If that fails, receiving tells why.
	}
	for _, call := range calls {
		if _, err = receive(call); isUnknownSession(err) {
			e := invalid("a balancer at %s spreads the calls of a session over several nodes. Let it hash "+
				"the header %s or balance connections, or list the nodes in the URL", c.endpoint, affinity)
			// The balancer has worked before, so its hashing is only shifting while nodes come back.
			if c.link.latest.Load() != nil {
				e.Kind, e.Retry = ErrUnavailable, RetrySafe
			}
			return e
		} else if err != io.EOF {
			return err
		}
	}
	return nil
}

// isUsable reports whether the connection takes new calls.
func (c *connection) isUsable() bool { return c != nil && c.ctx.Err() == nil && !c.isLeaving.Load() }

// fail abandons the connection, unless its node is leaving: the last results may still be in transit. While
// the client closes, only io.EOF ends the connection.
func (c *connection) fail(cause error) {
	if isClosing := c.link.ctx.Err() != nil; isClosing && cause == io.EOF || !isClosing && !c.isLeaving.Load() {
		c.cancel(cause)
	}
}

var errLeft = errors.New("the node has stopped")

// leave stops sending calls to a node, because the node is shutting down or the session must move. The node
// ends the batch stream after its last result.
func (s *session) leave(c *connection) {
	if !c.isLeaving.Swap(true) {
		time.AfterFunc(min(leaveTime, s.link.SessionTimeout/3), func() { c.cancel(errLeft) })
		wake(s.sendNow)
	}
}

// askToLeave lets the node choose the moment for a move, and reports whether the session can move.
func (s *session) askToLeave(c *connection) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isMovable && !c.wantsToLeave.Swap(true) {
		wake(s.pingNow)
	}
	return s.isMovable
}

// reroute abandons a connection whose new streams reach a node that does not know the session. The batch
// stream may still work, so a movable session first waits for the results of its calls.
func (s *session) reroute(c *connection, cause error) {
	if !s.askToLeave(c) {
		c.fail(cause)
	}
}

// watchToken moves the session gracefully to a new connection once the token in the token file changes.
func (s *session) watchToken(c *connection) {
	sent, _ := metadata.FromOutgoingContext(c.ctx)
	for s.link.bearer == "" && s.link.bearerFile != "" && c.isUsable() {
		pause(c.ctx, tokenTime)
		// An unreadable file is reported when a connection needs it.
		if current, err := s.link.headers(); err == nil &&
			!slices.Equal(current[authorization], sent[authorization]) {
			s.askToLeave(c)
		}
	}
}

// close ends the pings and calls. A node that shuts down gracefully may finish its listings.
func (c *connection) close() {
	c.cancel(nil)
	if c.isLeaving.Load() {
		time.AfterFunc(2*leaveTime, c.endFeeds) // In case the node freezes before it has ended the listings.
	} else {
		c.endFeeds()
		c.first.conn.Close()
	}
	c.carriers.close(c.first)
}
