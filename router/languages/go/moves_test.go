//go:build unix && moves

// These tests stop, kill and freeze nodes. tests/languages/test_go_moves.py gives each test a new cluster,
// and carries out the orders that the test prints.

package quorate

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

var replies = bufio.NewReader(os.Stdin)

// order asks the Python test to apply each action to the node at that address, and waits until it has.
func order(address string, actions ...string) {
	for _, action := range actions {
		fmt.Println("order:", action, address)
		must(replies.ReadString('\n'))
	}
}

func nodeOf(c *Client) string {
	a, err := c.link.await(context.Background(), false)
	if err != nil {
		panic(err)
	}
	return a.connection.endpoint.address
}

// restart restarts the node that the client is currently connected to, three times.
func restart(c *Client) {
	for range 3 {
		order(nodeOf(c), "stop", "start")
	}
}

// throughFailures runs a test for each way to lose a node. fail returns when the client has left the node.
func throughFailures(t *testing.T, test func(t *testing.T, ctx context.Context, c *Client, fail func())) {
	for _, actions := range [][]string{{"stop", "start"}, {"kill", "start"}, {"freeze", "thaw"}} {
		t.Run(actions[0], func(t *testing.T) {
			ctx, c := connect(t, Config{Namespace: actions[0]})
			test(t, ctx, c, func() {
				if actions[0] == "stop" {
					restart(c)
					return
				}
				node := nodeOf(c)
				order(node, actions[0])
				eventually(func() bool { return nodeOf(c) != node })
				order(node, actions[1])
			})
		})
	}
}

func eventually(holds func() bool) {
	for !holds() {
		time.Sleep(delayMin)
	}
}

// countSent counts the calls that await their results.
func countSent(c *Client) (n int) {
	s := c.link.latest.Load().session
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, call := range s.calls {
		n += min(1, call.weight)
	}
	return n
}

// outlastGrant waits for a grant's current remaining time, and checks that the grant has been renewed by then.
func outlastGrant(t *testing.T, l *Lease) {
	t.Helper()
	pause(l.Context(), l.Remaining())
	is(t, l.Err(), nil)
}

func TestALeaderKeepsItsTermAndAWorkerItsTask(t *testing.T) {
	throughFailures(t, func(t *testing.T, ctx context.Context, c *Client, fail func()) {
		election, jobs := ElectionOf[string](c, "leader"), WorkQueueOf[int](c, "jobs")
		must(jobs.Submit(ctx, 1))
		term, task := must(election.Stand(ctx)), must(jobs.Take(ctx))
		before := must(election.Leadership(ctx))
		fail()
		outlastGrant(t, &term.Lease)
		same(t, must(election.Leadership(ctx)), before)
		is(t, task.Err(), nil)
		same(t, []bool{must(term.Check(ctx)), must(task.Complete(ctx)), must(term.Resign(ctx))}, []bool{true, true, true})
		same(t, must(jobs.Stats(ctx)), WorkStats{Submitted: 1, Completed: 1})
	})
}

func TestCallsThatWaitForGrantsContinue(t *testing.T) {
	throughFailures(t, func(t *testing.T, ctx context.Context, c *Client, fail func()) {
		_, other := connect(t, Config{Namespace: c.link.Namespace})
		defer c.Close() // The check for leaks needs both clients closed.
		grant, term := must(other.Lock("lock").Acquire(ctx)), must(ElectionOf[string](other, "leader").Stand(ctx))
		jobs, outcomes := WorkQueueOf[int](c, "jobs"), make(chan error, 4)
		member := must(GroupOf[string, int](c, "group").Join(ctx, "a"))
		go func() { outcomes <- errorOf(c.Lock("lock").Acquire(ctx)) }()
		go func() { outcomes <- errorOf(ElectionOf[string](c, "leader").Stand(ctx)) }()
		go func() { outcomes <- errorOf(jobs.Take(ctx)) }()
		go func() {
			message, err := member.Receive(ctx)
			if err == nil {
				_, err = member.Acknowledge(ctx, message.Number)
			}
			outcomes <- err
		}()
		eventually(func() bool { return countSent(c) == cap(outcomes) })
		fail()
		same(t, len(outcomes), 0)
		same(t, []bool{must(grant.Release()), must(term.Release())}, []bool{true, true})
		must(jobs.Submit(ctx, 1))
		_, _, err := GroupOf[string, int](c, "group").Send(ctx, "a", 1)
		is(t, err, nil)
		for range cap(outcomes) {
			is(t, <-outcomes, nil)
		}
	})
}

// runUnderLoad repeats work in several goroutines until during returns.
func runUnderLoad(during func(), work func()) {
	var workers sync.WaitGroup
	var stops atomic.Bool
	for range 8 {
		workers.Go(func() {
			for !stops.Load() {
				work()
				time.Sleep(time.Millisecond)
			}
		})
	}
	during()
	stops.Store(true)
	workers.Wait()
}

func TestARollingRestartFailsNoCallAndLosesNoElement(t *testing.T) {
	ctx, c := connect(t, Config{})
	queue, counter := QueueOf[int64](c, "mail"), c.Counter("n")
	var offered, taken atomic.Int64
	var seen sync.Map
	waiting := make(chan error)
	go func() { waiting <- errorOf(QueueOf[int](c, "empty").Take(ctx)) }()
	runUnderLoad(func() { restart(c) }, func() {
		must(counter.Increment(ctx))
		must(queue.Offer(ctx, offered.Add(1)))
		if _, isKnown := seen.LoadOrStore(must(queue.Take(ctx)), true); !isKnown {
			taken.Add(1)
		}
	})
	same(t, []int64{taken.Load(), must(counter.Get(ctx))}, []int64{offered.Load(), offered.Load()})
	must(QueueOf[int](c, "empty").Offer(ctx, 1))
	is(t, <-waiting, nil)
}

func TestNoWriteCountsTwiceAndNoLockHasTwoHolders(t *testing.T) {
	throughFailures(t, func(t *testing.T, ctx context.Context, c *Client, fail func()) {
		counter, lock := c.Counter("n"), c.Lock("lock")
		var applied, unknown, holders atomic.Int64
		runUnderLoad(fail, func() {
			if _, err := counter.Increment(ctx); errors.Is(err, ErrOutcomeUnknown) {
				unknown.Add(1)
			} else {
				applied.Add(must(int64(1), err))
			}
			grant := must(lock.Acquire(ctx))
			same(t, holders.Add(1), 1)
			same(t, must(grant.Check(ctx)), true)
			holders.Add(-1)
			same(t, must(grant.Release()), true)
		})
		if n := must(counter.Get(ctx)); n < applied.Load() || n > applied.Load()+unknown.Load() {
			t.Errorf("%d calls succeeded and %d may have, but the counter is %d", applied.Load(), unknown.Load(), n)
		}
	})
}

func TestCallsThatAFrozenNodeSwallowsEndByTheirKind(t *testing.T) {
	ctx, c := connect(t, Config{})
	jobs := WorkQueueOf[int](c, "jobs")
	must(jobs.Submit(ctx, 1))
	task, grant, node := must(jobs.Take(ctx)), must(c.Lock("held").Acquire(ctx)), nodeOf(c)
	order(node, "freeze")
	var calls sync.WaitGroup
	calls.Go(func() { same(t, must(task.Complete(ctx)), true) })
	calls.Go(func() { same(t, must(grant.Release()), true) })
	calls.Go(func() { same(t, errors.Is(errorOf(c.Counter("n").Increment(ctx)), ErrOutcomeUnknown), true) })
	short, cancel := context.WithCancel(ctx)
	calls.Go(func() {
		err := errorOf(c.Lock("unwanted").Acquire(short))
		same(t, errors.Is(err, ErrCancelled) && RetryOf(err) == RetrySafe, true)
	})
	eventually(func() bool { return countSent(c) == 4 })
	cancel()
	calls.Wait()
	order(node, "thaw")
	must(c.Lock("held").Acquire(ctx))
	must(c.Lock("unwanted").Acquire(ctx))
	same(t, must(jobs.Stats(ctx)).Completed, 1)
}

func TestASessionThatFindsNoNodeIsSuspendedAndThenLost(t *testing.T) {
	ctx, c := connect(t, Config{SessionTimeout: 4 * time.Second})
	grant := must(c.Lock("lock").Acquire(ctx))
	for _, node := range c.link.addresses {
		order(node, "kill")
	}
	eventually(func() bool { return c.State() != Connected })
	same(t, c.State(), Suspended)
	eventually(func() bool { return c.State() == Lost })
	is(t, grant.Err(), ErrSessionLost)
	order("", "start")
	same(t, must(c.Lock("lock").Acquire(ctx)).Token > grant.Token, true)
}

// pull returns a function for the next item of a listing.
func pull[T any](t *testing.T, items iter.Seq2[T, error]) func() (T, error) {
	next, stop := iter.Pull2(items)
	t.Cleanup(stop)
	return func() (T, error) {
		item, err, _ := next()
		return item, err
	}
}

func TestTailConsumeAndObserveContinue(t *testing.T) {
	throughFailures(t, func(t *testing.T, ctx context.Context, c *Client, fail func()) {
		log, election := LogOf[int](c, "log"), ElectionOf[string](c, "leader")
		must(log.AppendMany(ctx, []int{0, 1}))
		tail, consume := pull(t, log.Tail(ctx, WithFrom(0))), pull(t, log.Consume(ctx, "billing"))
		observe := pull(t, election.Observe(ctx))
		same(t, []int{must(tail()).Value, must(tail()).Value, must(consume()).Value}, []int{0, 1, 0})
		same(t, must(observe()).Term, 0)
		terms := make(chan int64)
		go func() { terms <- must(observe()).Term }()
		fail()
		must(log.Append(ctx, 2))
		same(t, []int{must(tail()).Value, must(consume()).Value, must(consume()).Value}, []int{2, 1, 2})
		same(t, must(election.Stand(ctx)).Token, <-terms)
	})
}

// breakStreams ends the connection, so the next stream finds what has changed since.
func breakStreams(c *Client) {
	a := c.link.latest.Load()
	a.connection.cancel(errSilent)
	<-a.replaced
}

func TestATailThatBreaksBeforeItsFirstEntryMissesNone(t *testing.T) {
	ctx, c := connect(t, Config{})
	log := LogOf[int](c, "log")
	must(log.Append(ctx, 0))
	f := newStep(&log.handle, &methodLog_Tail, nil, getLogEntry[int]).feed(ctx)
	defer func() { f.stop() }()
	is(t, f.begin(), nil)
	breakStreams(c)
	must(log.AppendMany(ctx, []int{1, 2}))
	entry := Step[LogEntry[int]]{get: getLogEntry[int]}
	entry.decode(nil, must(f.next()))
	same(t, entry.result.Value, 1)
}

func TestAResumedLogReportsWhatItHasMissed(t *testing.T) {
	ctx, c := connect(t, Config{})
	for name, want := range map[string]error{"delivered": nil, "unread": ErrEntriesMissed, "replaced": ErrDeleted} {
		log := LogOf[int](c, name)
		must(log.AppendMany(ctx, []int{0, 1}))
		readers := []func() (LogEntry[int], error){pull(t, log.Tail(ctx, WithFrom(0))), pull(t, log.Consume(ctx, "c"))}
		for _, next := range readers {
			same(t, []int{must(next()).Value, must(next()).Value}, []int{0, 1})
		}
		breakStreams(c)
		if name == "replaced" {
			must(log.Delete(ctx))
		}
		must(log.AppendMany(ctx, []int{2, 3, 4}))
		is(t, log.Trim(ctx, map[string]int64{"delivered": 2, "unread": 3}[name]), nil)
		for _, next := range readers {
			entry, err := next()
			is(t, err, want)
			same(t, err != nil || entry.Value == 2, true)
		}
	}
}

// resolveTo makes every host name resolve to 127.0.0.N for each given N. It replaces the global resolver,
// which is safe because each test has its own process.
func resolveTo(t *testing.T, lastOctets ...byte) {
	dns := must(net.ListenPacket("udp", "127.0.0.1:0"))
	t.Cleanup(func() { dns.Close() })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp", dns.LocalAddr().String())
	}}
	go func() {
		for query := make([]byte, 512); ; {
			_, sender, err := dns.ReadFrom(query)
			if err != nil {
				return
			}
			question := query[12 : 12+slices.Index(query[12:], 0)+5]
			answer := slices.Concat(query[:2], []byte{0x85, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, question)
			for _, octet := range lastOctets {
				if question[len(question)-3] == 1 { // The query asks for IPv4 addresses.
					answer = append(answer, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4, 127, 0, 0, octet)
					answer[7]++
				}
			}
			dns.WriteTo(answer, sender)
		}
	}()
}

// The nodes' ports differ, so each gets a relay on an IP address of its own, all with the same port.
func TestOneHostNameWithSeveralAddressesFailsOver(t *testing.T) {
	var r route
	is(t, r.parse(os.Getenv("QUORATE_URL")), nil)
	resolveTo(t, 2, 3, 4)
	nodes, port := map[string]string{}, "0"
	for i, node := range r.addresses {
		relay := must(net.Listen("tcp", fmt.Sprintf("127.0.0.%d:%s", i+2, port)))
		defer relay.Close()
		_, port, _ = strings.Cut(relay.Addr().String(), ":")
		nodes[relay.Addr().String()] = node
		go forward(relay, node)
	}
	t.Setenv("QUORATE_URL", "quorate+grpc://shop.test:"+port)
	ctx, c := connect(t, Config{})
	grant, node := must(c.Lock("lock").Acquire(ctx)), nodes[c.link.latest.Load().connection.endpoint.resolved]
	order(node, "freeze")
	same(t, must(grant.Check(ctx)), true)
	outlastGrant(t, &grant.Lease)
	order(node, "thaw")
}

func forward(relay net.Listener, node string) {
	for near, err := relay.Accept(); err == nil; near, err = relay.Accept() {
		far := must(net.Dial("tcp", node)).(*net.TCPConn)
		go func() { far.ReadFrom(near); far.Close() }()
		go func() { far.WriteTo(near); near.Close() }()
	}
}

func TestManyGrantsMoveInSeveralMessages(t *testing.T) {
	s := newSession(&link{})
	for held := range int64(3000) {
		s.leases[held] = &Lease{held: held, ticket: make([]byte, 1000)}
	}
	messages, total := s.addClaims(writer{}), 0
	for i, message := range messages {
		claims, rest := splitFields(message, func(n int) bool { return n == openRequestClaims })
		total += len(claims)
		same(t, len(rest) > 0, i < len(messages)-1)
		same(t, len(message) < claimBytes+100, true)
	}
	same(t, total, len(s.leases))
}
