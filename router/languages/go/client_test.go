//go:build unix

// These tests need a new cluster at QUORATE_URL. tests/languages/test_go.py provides one.

package quorate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"reflect"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

func connect(t *testing.T, config Config) (context.Context, *Client) {
	c := must(config.Connect(t.Context(), ""))
	t.Cleanup(func() {
		c.Close()
		// If a goroutine leaks, the test times out and prints its stack.
		for ; !t.Failed(); time.Sleep(delayMin) {
			var stacks strings.Builder
			pprof.Lookup("goroutine").WriteTo(&stacks, 1)
			if !regexp.MustCompile(`grpc|quorate\.\(`).MatchString(stacks.String()) {
				return
			}
		}
	})
	return t.Context(), c
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func same[T any](t *testing.T, got, want T) {
	if t.Helper(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %.200s, want %.200s", fmt.Sprint(got), fmt.Sprint(want))
	}
}

func is(t *testing.T, err, want error) {
	if t.Helper(); !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestANamespaceIsTheWholePathOfTheURL(t *testing.T) {
	var r route
	is(t, r.parse("quorate+grpc://127.0.0.1:1/a/b%2Fc#d+%zz/"), nil)
	same(t, r.Namespace, "a/b/c#d+%zz")
}

func TestLargeCallsAreDividedOrRefused(t *testing.T) {
	ctx, c := connect(t, Config{})
	m, all := MapOf[int, string](c, "bulk"), map[int]string{}
	for n := range 10_001 {
		all[n] = strings.Repeat("x", 300)
	}
	keys := slices.Collect(maps.Keys(all))
	is(t, m.PutMany(ctx, all), nil)
	same(t, must(m.GetMany(ctx, keys)), all)
	same(t, must(SetOf[int](c, "bulk-set").AddAll(ctx, keys)), 10_001)
	is(t, errorOf(m.Put(ctx, 0, strings.Repeat("x", 3<<20))), ErrTooLarge)
	is(t, errorOf(m.Put(ctx, 0, "", WithReverse())), ErrInvalidArgument)
}

func TestADeposedLeaderIsToldAndLeadsUntilItsRelease(t *testing.T) {
	ctx, c := connect(t, Config{})
	election := ElectionOf[string](c, "deposed")
	term := must(election.Stand(ctx))
	same(t, must(election.Evict(ctx, term.ID)), true)
	<-term.Context().Done()
	same(t, must(election.Leadership(ctx)).Term, term.Token)
	same(t, must(term.Release()), false)
	same(t, must(election.Leadership(ctx)).Term, 0)
}

func TestCancelledTakesLoseNothing(t *testing.T) {
	ctx, c := connect(t, Config{})
	queue, taken := QueueOf[int](c, "takes"), int64(0)
	for n := range 100 {
		var offer sync.WaitGroup
		offer.Go(func() { must(queue.Offer(ctx, n)) })
		short, cancel := context.WithTimeout(ctx, time.Duration(n)*100*time.Microsecond)
		if _, err := queue.Take(short); err == nil {
			taken++
		} else {
			is(t, err, context.DeadlineExceeded)
		}
		cancel()
		offer.Wait()
	}
	same(t, taken+must(queue.Size(ctx)), 100)
}

func TestWaitingTakesHoldBackNoOtherCall(t *testing.T) {
	ctx, c := connect(t, Config{})
	s, queue := c.link.latest.Load().session, QueueOf[int](c, "crowded")
	s.mu.Lock()
	s.waitingWeight, s.weight = takingMax, weightMax // Each limit has room for one more call.
	s.mu.Unlock()
	outcomes := make(chan error)
	for range 2 {
		go func() { outcomes <- errorOf(queue.Take(ctx)) }()
	}
	is(t, <-outcomes, ErrOverloaded)
	must(queue.Offer(ctx, 1))
	is(t, <-outcomes, nil)
}

func TestWaitsForEntriesHoldBackNoOtherCall(t *testing.T) {
	ctx, c := connect(t, Config{})
	s, results := c.link.latest.Load().session, MapOf[string, int](c, "awaited")
	s.mu.Lock()
	s.waitingWeight, s.weight = takingMax, weightMax
	s.mu.Unlock()
	outcomes := make(chan error)
	for range 2 {
		go func() { outcomes <- errorOf(results.WaitFor(ctx, []string{"a"})) }()
	}
	is(t, <-outcomes, ErrOverloaded)
	must(results.Put(ctx, "a", 1))
	is(t, <-outcomes, nil)
}

func TestCallsAreRefusedRatherThanHeldBackBehindCallsThatGetNoAnswer(t *testing.T) {
	ctx, c := connect(t, Config{})
	s, counter := c.link.latest.Load().session, c.Counter("stalled")
	s.mu.Lock()
	s.weight, s.stallTime = weightMax+1, stallMax
	s.mu.Unlock()
	is(t, errorOf(counter.Increment(ctx)), ErrOverloaded)
	s.mu.Lock()
	s.weight = weightMax
	s.mu.Unlock()
	same(t, must(counter.Increment(ctx)), 1)
}

func TestACallThatTimesOutSaysWhyTheProxyReachesNoNode(t *testing.T) {
	closed := must(net.Listen("tcp", "127.0.0.1:0"))
	closed.Close()
	t.Setenv("QUORATE_URL", "quorate://"+closed.Addr().String())
	ctx, c := connect(t, Config{})
	reason := "no node can be reached: " + closed.Addr().String()
	for err := error(nil); !strings.Contains(fmt.Sprint(err), reason); {
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		_, err = c.Counter("c").Get(short)
		cancel()
		is(t, err, context.DeadlineExceeded)
	}
}

func TestAPanicAndATimeLimitUseAnAttempt(t *testing.T) {
	ctx, c := connect(t, Config{})
	jobs := WorkQueueOf[int](c, "poisoned")
	must(jobs.Submit(ctx, 1))
	func() {
		defer func() { same(t, recover(), any("poison")) }()
		for range jobs.Work(ctx) {
			panic("poison")
		}
	}()
	for task, err := range jobs.Work(ctx, WithTimeLimit(3*time.Second)) {
		same(t, must(task, err).Attempt, 2)
		<-task.Context().Done()
		break
	}
	same(t, must(jobs.Take(ctx)).Attempt, 3)
}

func TestAStoppedWorkerCompletesOrReturnsItsTaskAndUsesNoAttempt(t *testing.T) {
	ctx, c := connect(t, Config{})
	jobs := WorkQueueOf[int](c, "served", WithAttempts(1))
	must(jobs.SubmitMany(ctx, []int{1, 2, 3}))
	for _, outcome := range []error{context.Canceled, nil} {
		running, stop := context.WithCancel(ctx)
		is(t, jobs.Serve(running, func(ctx context.Context, task *Task[int]) error {
			same(t, []int64{task.ID, task.Attempt}, []int64{1, 1})
			stop()
			<-ctx.Done()
			return outcome
		}), nil)
		stop()
	}
	same(t, must(jobs.Stats(ctx)), WorkStats{Ready: 2, Submitted: 3, Completed: 1})
}

func TestAHandlerMayFinishItsOwnTask(t *testing.T) {
	ctx, c := connect(t, Config{})
	c = c.Together("handled")
	jobs, done := WorkQueueOf[int](c, "jobs"), c.Counter("done")
	must(jobs.Submit(ctx, 1))
	running, stop := context.WithCancel(ctx)
	defer stop()
	is(t, jobs.Serve(running, func(ctx context.Context, task *Task[int]) error {
		defer stop()
		is(t, c.Transact(ctx, task.Step().Complete(), done.Step().Increment()), nil)
		same(t, must(done.Get(ctx)), 1)
		return nil
	}), nil)
	same(t, must(jobs.Stats(ctx)).Completed, 1)
}

func TestAWorkersPausesDoubleUpToAMinuteLessUpToAQuarter(t *testing.T) {
	for failures, want := range map[int64]time.Duration{0: time.Second, 2: 4 * time.Second, 999: time.Minute} {
		same(t, pauseAfter(failures, time.Second, 0), want)
		same(t, pauseAfter(failures, time.Second, 1), want/4*3)
		same(t, pauseAfter(failures, 0, 1), 0)
		same(t, pauseAfter(failures, Forever, 1), Forever)
	}
}

func TestATaskOutlastsABadValueAndATransactionThatIsNotApplied(t *testing.T) {
	ctx, c := connect(t, Config{})
	c = c.Together("work")
	must(WorkQueueOf[string](c, "jobs").SubmitMany(ctx, []string{"a", "b"}))
	jobs, done := WorkQueueOf[int](c, "jobs"), c.Counter("done").Step()
	task := must(jobs.Take(ctx))
	is(t, errorOf(task.Value()), ErrUnreadable)
	is(t, c.Transact(ctx, task.Step().Complete(), done.CompareAndSet(7, 8)), ErrNotApplied)
	is(t, c.Transact(task.Context(), task.Step().Complete(), done.Increment()), nil)
	is(t, task.Err(), ErrReleased)
	for task, err := range jobs.Work(ctx) {
		must(must(task, err).Extend(ctx, time.Second))
		same(t, task.Remaining() < time.Second, true)
		<-task.Context().Done()
		break
	}
}

func TestOnlyAPositionThatTheProgramGaveIsBad(t *testing.T) {
	ctx, c := connect(t, Config{})
	value := ValueOf[int](c, "replaced")
	must(value.Set(ctx, 0))
	events := value.Watch(ctx)
	must(value.Set(ctx, 1))
	var stored Position
	for event, err := range events {
		stored = must(event, err).Position
		break
	}
	must(value.Delete(ctx))
	must(value.Set(ctx, 2))
	for _, err := range events {
		is(t, err, ErrCompacted)
	}
	for _, err := range value.Watch(ctx, After(stored)) {
		is(t, err, ErrBadPosition)
	}
}

// The service is a child proxy, or else one of the nodes in TEST_NODES, which maps their addresses to process
// ids. Grants are lost when a child proxy fails, but move to another node when a node fails.
func TestAFailedServiceEndsWritesButNoReadOrWatch(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGCONT, syscall.SIGKILL} {
		t.Run(signal.String(), func(t *testing.T) {
			config := Config{SessionTimeout: 3 * time.Second}
			if os.Getenv("TEST_NODES") != "" {
				config = Config{} // The move may have to wait for an election.
			}
			ctx, c := connect(t, config)
			pids, address := map[string]int{}, c.link.latest.Load().connection.endpoint.address
			if c.link.child != nil {
				pids[address] = c.link.child.Process.Pid
			} else {
				is(t, json.Unmarshal([]byte(os.Getenv("TEST_NODES")), &pids), nil)
			}
			pid, ok := pids[address]
			if !ok {
				t.Fatal("the service's process is unknown")
			}
			value, lock := ValueOf[int](c, signal.String()), c.Lock("lock-"+signal.String())
			must(value.Set(ctx, 0)) // A primitive that does not exist yet has no position.
			filled := MapOf[string, int](c, "map-"+signal.String())
			must(filled.Put(ctx, "a", 1))
			latch := c.Latch("latch-" + signal.String())
			must(latch.CountDown(ctx))
			events, grant := value.Watch(ctx), must(lock.Acquire(ctx))
			work := grant.Context()
			is(t, syscall.Kill(pid, syscall.SIGSTOP), nil)
			reads := make(chan error, 5)
			go func() { reads <- latch.Wait(ctx) }()
			go func() { _, err := filled.Exists(ctx); reads <- err }()
			go func() { _, _, err := filled.Position(ctx); reads <- err }()
			go func() { _, err := filled.WaitFor(ctx, []string{"a"}); reads <- err }()
			go func() { _, err := filled.WaitForChange(ctx, map[string]int64{"a": 0}); reads <- err }()
			_, err := c.Counter("unknown").Increment(ctx)
			is(t, syscall.Kill(pid, signal), nil)
			is(t, err, ErrOutcomeUnknown)
			for range cap(reads) {
				is(t, <-reads, nil)
			}
			if c.link.isDirect {
				is(t, work.Err(), nil)
				same(t, must(grant.Release()), true)
			} else {
				is(t, context.Cause(work), ErrSessionLost)
			}
			must(value.Compute(ctx, func(old int, _ bool) (int, error) { return old + 1, nil }))
			next := must(lock.Acquire(ctx))
			same(t, []bool{must(grant.Release()), must(next.Release())}, []bool{false, true})
			for event, err := range events {
				is(t, err, nil)
				same(t, event.Value, 1)
				break
			}
		})
	}
}
