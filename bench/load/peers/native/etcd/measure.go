package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"
)

// load is bench.runs.results.Load with percentiles, and without a histogram.
type load struct {
	Operations int                `json:"operations"`
	Seconds    float64            `json:"seconds"`
	Errors     int                `json:"errors"`
	P50        float64            `json:"p50_ms"`
	P90        float64            `json:"p90_ms"`
	P99        float64            `json:"p99_ms"`
	P999       float64            `json:"p999_ms"`
	Longest    float64            `json:"longest_ms"`
	LateP50    float64            `json:"late_p50_ms,omitempty"`
	LateP99    float64            `json:"late_p99_ms,omitempty"`
	CPU        float64            `json:"cpu_seconds"`
	Extra      map[string]float64 `json:"extra"`
	Reasons    map[string]int     `json:"reasons,omitempty"`
	Kinds      map[string]part    `json:"kinds,omitempty"`
	Series     []part             `json:"series,omitempty"`
	Warnings   []string           `json:"warnings,omitempty"`
}

// part is some of a load's calls: bench.runs.results.Interval, or Calls.
type part struct {
	End        float64 `json:"end_s,omitempty"`
	Seconds    float64 `json:"seconds,omitempty"`
	Operations int     `json:"operations"`
	Errors     int     `json:"errors,omitempty"`
	P50        float64 `json:"p50_ms,omitempty"`
	P99        float64 `json:"p99_ms,omitempty"`
}

func partOf(latencies []time.Duration) part {
	if len(latencies) == 0 {
		return part{}
	}
	found := figures(slices.Clone(latencies))
	return part{Operations: found.Operations, P50: found.P50, P99: found.P99}
}

func (l load) print(to io.Writer) error {
	return json.NewEncoder(to).Encode(l)
}

const (
	reasonsMax     = 20
	grace          = 60 * time.Second // For the last calls to be answered.
	interruptGrace = 2 * time.Second
)

// seen has the results of all callers.
type seen struct {
	sync.Mutex
	latencies []time.Duration
	delays    []time.Duration // How late the callers woke up for calls that were due.
	kinds     map[string][]time.Duration
	reasons   map[string]int
	errors    int
	last      error
}

func (s *seen) add(kind string, latency time.Duration, err error) {
	s.Lock()
	defer s.Unlock()
	if err != nil {
		s.errors++
		s.last = err
		if reason := err.Error(); s.reasons[reason] > 0 || len(s.reasons) < reasonsMax {
			s.reasons[reason]++
		}
		return
	}
	s.latencies = append(s.latencies, latency)
	if kind != "" {
		s.kinds[kind] = append(s.kinds[kind], latency)
	}
}

func (s *seen) wokeLate(delay time.Duration) {
	s.Lock()
	defer s.Unlock()
	s.delays = append(s.delays, delay)
}

// after returns the interval from the end of a series until now, which is end.
func (s *seen) after(series []part, end float64) part {
	s.Lock()
	latencies, errors, start := s.latencies, s.errors, 0.0
	s.Unlock()
	for _, earlier := range series {
		latencies, errors, start = latencies[earlier.Operations:], errors-earlier.Errors, earlier.End
	}
	interval := partOf(latencies)
	interval.End, interval.Seconds, interval.Errors = end, end-start, errors
	return interval
}

type kindKey struct{}

// setKind records the latency of the caller's current call also as a "read" or a "write".
func setKind(ctx context.Context, kind string) {
	*ctx.Value(kindKey{}).(*string) = kind
}

// measure lets the callers call for some time. Calls under way at the end are waited for, and count.
func measure(ctx context.Context, calls []call, rate, seconds float64) (load, error) {
	return drive(ctx, calls, newPace(rate, seconds), nil, nil)
}

// measureAndReport is like measure, but prints its start and a line each second. SIGINT ends it early.
func measureAndReport(ctx context.Context, calls []call, rate, seconds float64) (load, error) {
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)
	defer signal.Stop(interrupts)
	fmt.Println("measuring")
	pace, ticker := newPace(rate, seconds), time.NewTicker(time.Second)
	defer ticker.Stop()
	return drive(ctx, calls, pace, ticker.C, interrupts)
}

func drive(ctx context.Context, calls []call, pace *pace, ticks <-chan time.Time, interrupts <-chan os.Signal) (load, error) {
	bounded, cancel := context.WithDeadline(ctx, pace.end.Add(grace))
	defer cancel()
	spent, done := processorTime(), make(chan struct{})
	found := &seen{kinds: map[string][]time.Duration{}, reasons: map[string]int{}}
	var group sync.WaitGroup
	for caller := range calls {
		group.Add(1)
		go func() {
			defer group.Done()
			repeat(bounded, calls[caller], pace, found)
		}()
	}
	go func() {
		group.Wait()
		close(done)
	}()
	var series []part
	for {
		select {
		case <-ticks:
			series = append(series, found.after(series, time.Since(pace.began).Seconds()))
			printProgress(series[len(series)-1])
		case <-interrupts:
			interrupts = nil
			close(pace.interrupted)
			time.AfterFunc(interruptGrace, cancel)
		case <-done:
			return found.load(pace, series, processorTime()-spent)
		}
	}
}

// printProgress prints the line of bench.runs.progress.
func printProgress(second part) {
	line := fmt.Sprintf("progress: %d s: %.0f/s", int(second.End), float64(second.Operations)/second.Seconds)
	if second.Operations > 0 {
		line += fmt.Sprintf(", p50 %.2f ms, p99 %.2f ms", second.P50, second.P99)
	}
	if second.Errors > 0 {
		line += fmt.Sprintf(", %d failed", second.Errors)
	}
	fmt.Println(line)
}

// load is the result, once all callers have returned.
func (s *seen) load(pace *pace, series []part, cpu float64) (load, error) {
	elapsed := time.Since(pace.began).Seconds()
	if len(s.latencies) == 0 {
		return load{}, fmt.Errorf("no call was answered; %d failed, the last with: %v", s.errors, s.last)
	}
	// A rest of under half a second joins the previous interval, since its rate would be noise.
	series = slices.DeleteFunc(series, func(second part) bool { return second.End > elapsed-0.5 })
	series = append(series, s.after(series, elapsed))
	measured := figures(s.latencies)
	measured.Seconds, measured.Errors, measured.CPU = elapsed, s.errors, cpu
	measured.Series, measured.Reasons, measured.Kinds = series, s.reasons, map[string]part{}
	late := partOf(s.delays)
	measured.LateP50, measured.LateP99 = late.P50, late.P99
	for kind, latencies := range s.kinds {
		measured.Kinds[kind] = partOf(latencies)
	}
	if n := pace.givenUp.Load(); n > 0 {
		measured.Extra["given_up_calls"] = float64(n)
	}
	if pace.isInterrupted() {
		measured.Warnings = []string{"the measurement was interrupted"}
	}
	return measured, nil
}

func repeat(ctx context.Context, one call, pace *pace, found *seen) {
	now, kind := time.Now(), ""
	ctx = context.WithValue(ctx, kindKey{}, &kind)
	for due, more := pace.next(now); more; due, more = pace.next(now) {
		if due.After(now) {
			select {
			case <-time.After(due.Sub(now)):
				found.wokeLate(time.Since(due))
			case <-pace.interrupted:
				return
			}
		} else if pace.givesUp(now) {
			continue
		}
		err := one(ctx)
		now = time.Now()
		found.add(kind, now.Sub(due), err)
	}
}

func figures(latencies []time.Duration) load {
	slices.Sort(latencies)
	at := func(share float64) float64 {
		index := min(int(share*float64(len(latencies))), len(latencies)-1)
		return float64(latencies[index].Microseconds()) / 1e3
	}
	return load{
		Operations: len(latencies), P50: at(0.5), P90: at(0.9), P99: at(0.99), P999: at(0.999), Longest: at(1),
		Extra: map[string]float64{},
	}
}

func processorTime() float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}
