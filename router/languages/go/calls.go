package quorate

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
)

const (
	firstField  = 1 // Field 1 is a request's target, a target's session and a response's result.
	partBytes   = 1 << 20
	partMembers = 10_000
	noteRunes   = 1000 // The length limit of a note. The cluster keeps even less of an error's text.
)

// Option is an optional argument. Each call lists those it takes, and fails with [ErrInvalidArgument] for
// any other. The zero Option does nothing.
//
// A key or value in an option must have the handle's key or value type, and nothing checks this. WithStart(5)
// sorts before all strings, WithKey("ab") matches no [Bytes], and WithValue(1) matches no float64.
type Option struct {
	name  string
	value any
}

// parameter maps an option to its field in the request.
type parameter struct {
	option string
	number int
	kind   string
}

// method describes an RPC of the service. The generated code has one for each call.
type method struct {
	path                      string
	reads, takes, pulls, ends bool
	waits                     bool // It waits for another call, although it takes nothing.
	probes                    bool // It fails rather than wait for a session that cannot be opened.
	lists, byBytes            bool // byBytes: its primitive compares values by their bytes.
	holds                     bool // Its response may contain grants.
	repeats                   bool // It may be sent again after a takeover, although it is not a read.
	releases                  bool // It releases a grant without reporting success or failure.
	receives                  bool // It receives a message for a member of a group.
	splits, position          int  // Field numbers: a list that may be split, and a watch's position.
	options                   []parameter
	compares                  *comparison // Nil unless it looks for a value.
	// Nil unless it is a listing that can continue after a break.
	cursor func(*request) cursor

	since map[string]int64 // The API version of each option that is newer than the method.
}

// requirement is the API version that an option needs. Release 1.3 would silently ignore the option.
type requirement struct {
	apiVersion   int64
	option, path string
}

func (r *requirement) include(other requirement) {
	if other.apiVersion > r.apiVersion {
		*r = other
	}
}

func (r *requirement) unmetError() *Error {
	return failure(ErrUpgradeNeeded, RetrySafe, fmt.Sprintf("the proxy or node is older than this client, and "+
		"does not know the option %s of %s: upgrade it, or leave the option out", r.option, r.path), nil)
}

func putOptions(w *writer, owner string, parameters []parameter, options []Option) {
	for _, o := range options {
		index := slices.IndexFunc(parameters, func(p parameter) bool { return p.option == o.name })
		if index < 0 && o.name != "" {
			w.fail(invalid("%s has no option %s", owner, o.name))
		} else if index >= 0 && !putOption(w, parameters[index].number, parameters[index].kind, o.value) {
			w.fail(invalid("%s of %s takes %s, not %T", o.name, owner, parameters[index].kind, o.value))
		}
	}
}

func putOption(w *writer, n int, kind string, value any) bool {
	switch v := reflect.ValueOf(value); {
	case kind == "key":
		putKey(w, n, value)
	case kind == "value":
		putValue(w, n, value)
	case kind == "note": // A note is only for display, so it is repaired rather than rejected.
		putStr(w, n, strings.ToValidUTF8(fmt.Sprintf("%.*s", noteRunes, value), "?"))
	case kind == "int" && v.CanInt():
		putInt(w, n, v.Int())
	case (kind == "str" || kind == "bytes" || kind == "position") && v.Kind() == reflect.String:
		putStr(w, n, v.String())
	default:
		return kind == "bool" && putAs(w, n, value, putBool) ||
			kind == "bytes" && putAs(w, n, value, putBytes) ||
			kind == "seconds" && putAs(w, n, value, putSeconds) ||
			kind == "ReadLevel" && putAs(w, n, value, putReadLevel) ||
			kind == "str" && putAs(w, n, value, func(w *writer, n int, texts []string) {
				putList(w, n, texts, putStr)
			})
	}
	return true
}

func putAs[T any](w *writer, n int, value any, put func(*writer, int, T)) bool {
	typed, ok := value.(T)
	if ok {
		put(w, n, typed)
	}
	return ok
}

// handle identifies the primitive or grant that calls are sent to.
type handle struct {
	link          *link
	lease         *Lease
	targetOptions []Option
	target        []byte
	openErr       error
}

// open returns the handle of a primitive. If an option is invalid, the handle's calls return that error.
func (h handle) open(name string, target []parameter, options []Option, arguments ...Option) handle {
	var w writer
	allOptions := slices.Concat(h.targetOptions, options, arguments)
	putOptions(&w, name, target, allOptions)
	return handle{link: h.link, targetOptions: allOptions, target: w.data, openErr: w.err}
}

type request struct {
	writer
	link   *link
	lease  *Lease // The grant on which the method was called, if any.
	method *method
	limit  *time.Duration // A task's new timeout.
	steps  []*request
	needs  requirement
}

// Step is a call to pass to [Client.Transact]. After the transaction, it holds the call's result. It is not
// for concurrent use.
type Step[T any] struct {
	request
	outcome reader
	get     func(field, *T)
	result  T
	found   bool

	hasDelay bool // Its primitive is a lock with a delay.
}

// OptionalStep is a [Step] whose result may be missing.
type OptionalStep[T any] struct{ *Step[T] }

// AnyStep is a [Step] or an [OptionalStep].
type AnyStep interface {
	reset(error) *request
	decode(*session, []byte)
}

// Result returns what the method would. It fails with [ErrNotApplied] unless the transaction has succeeded.
func (s *Step[T]) Result() (T, error) { return s.result, s.outcome.err }

// Result returns what the method would. It fails with [ErrNotApplied] unless the transaction has succeeded.
func (s OptionalStep[T]) Result() (T, bool, error) { return s.result, s.found, s.outcome.err }

var errNoResult = failure(ErrNotApplied, RetryNever, "the step has no result: see Transact", nil)

func newStep[T any](h *handle, m *method, options []Option, get func(field, *T)) *Step[T] {
	s := &Step[T]{request: request{link: h.link, lease: h.lease, method: m}, get: get}
	s.data, s.err, s.outcome.err = make([]byte, 0, len(h.target)+64), h.openErr, errNoResult
	s.earlierForms = m.byBytes
	s.hasDelay = m.holds && slices.ContainsFunc(h.targetOptions, func(o Option) bool {
		return o.name == WithDelay(0).name && o.value != Forever
	})
	if m.compares != nil {
		s.types, s.replaces = map[string]reflect.Type{}, m.compares.revision != 0
	}
	if h.lease != nil {
		s.leases = []*Lease{h.lease}
	}
	putBytes(&s.writer, firstField, h.target)
	putOptions(&s.writer, m.path, m.options, options)
	for _, o := range options {
		s.needs.include(requirement{m.since[o.name], o.name, m.path})
	}
	return s
}

func (s *Step[T]) reset(err error) *request {
	s.result, s.found, s.outcome.err = *new(T), false, err
	return &s.request
}

// decode decodes a response, and merges it into the step's result.
func (s *Step[T]) decode(from *session, response []byte) {
	s.outcome.session = from
	for f := s.outcome.read(response); f.next(); {
		if f.number == firstField {
			s.found = true
			s.get(f, &s.result)
			if s.hasDelay {
				any(s.result).(interface{ asLease() *Lease }).asLease().hasDelay = true
			}
		}
	}
}

// do makes a call that has no result.
func (s *Step[T]) do(ctx context.Context) error {
	_, err := s.run(ctx)
	return err
}

// find makes a call whose result may be missing, and reports whether there is a result.
func (s *Step[T]) find(ctx context.Context) (T, bool, error) {
	result, err := s.run(ctx)
	return result, s.found, err
}

// run makes the call outside a transaction, and returns its result.
func (s *Step[T]) run(ctx context.Context) (T, error) {
	s.reset(nil)
	err := s.err
	if err == nil && len(s.types) > 0 {
		err = s.compare(ctx)
	} else if err == nil {
		err = s.call(ctx, s.data)
	}
	return s.result, err
}

// call sends a request, in parts if it has a long list.
func (s *Step[T]) call(ctx context.Context, data []byte) error {
	parts := []part{{data: data}}
	if s.method.splits != 0 && len(s.data) > partMembers {
		parts = s.split()
	}
	for _, p := range parts {
		if len(p.data) > requestBytesMax {
			return tooLarge(p.data)
		}
	}
	var firstErr *Error
	for _, p := range parts {
		from, response, err := s.send(ctx, p.data)
		if err == nil && s.method.holds {
			defer from.decoding.Done()
		}
		if err == nil && firstErr == nil {
			s.decode(from, response)
		} else if _, isBool := any(&s.result).(*bool); isBool && err == errUnsent {
			break // A call that returns a bool returns false if its grant has ended.
		} else if firstErr != nil && (err == nil || err.Retry == RetryAmbiguous) {
			firstErr.Retry = RetryAmbiguous // A call that ends grants has continued after the failed part.
		} else if firstErr == nil {
			e := *err
			if p.before > 0 && !s.method.reads {
				e.Retry = RetryAmbiguous
				e.Message += fmt.Sprintf(" (at least the first %d members took effect)", p.before)
			}
			if e.Kind == ErrQueueFull && p.before > 0 { // The service has counted only within this part.
				e.Index += int64(p.before)
				e.Message = fmt.Sprintf("the queue is full (the first %d members took effect)", e.Index)
			}
			if firstErr = &e; !s.method.ends {
				break
			}
		}
	}
	if firstErr != nil {
		return firstErr
	}
	return s.outcome.err
}

func tooLarge(data []byte) error {
	return failure(ErrTooLarge, RetryNever, fmt.Sprintf("a request of %d bytes exceeds 2 MiB", len(data)), nil)
}

// send waits for a session, sends the request and returns the response. If that session ends, send retries on
// the next one, provided that the request names no grant and either was not sent or only reads.
func (r *request) send(ctx context.Context, data []byte) (s *session, response []byte, err *Error) {
	for {
		if ctx.Err() != nil && !r.method.ends {
			return nil, nil, cancelledError(ctx, RetrySafe)
		}
		for _, l := range r.leases { // A grant's id is valid only in its own session.
			if l.link != r.link {
				return nil, nil, invalid("the grant belongs to another client")
			}
			if s = r.leases[0].session; l.session != s {
				return nil, nil, errUnsent
			}
		}
		if len(r.leases) == 0 {
			a, err := r.link.await(ctx, r.method.probes)
			if err != nil {
				return nil, nil, err
			}
			s = a.session
		}
		if response, err = s.exchange(ctx, r, data); err != errUnsent || len(r.leases) > 0 {
			return s, response, err
		}
	}
}

// part is a request with some members of a long list.
type part struct {
	data   []byte
	before int // The number of members in earlier parts.
}

// splitFields splits a message into the encoded fields whose number passes the test, and the remaining
// message.
func splitFields(message []byte, test func(number int) bool) (chosen [][]byte, others []byte) {
	for f := new(reader).read(message); f.next(); message = f.rest {
		if encoded := message[:len(message)-len(f.rest)]; test(f.number) {
			chosen = append(chosen, encoded)
		} else {
			others = append(others, encoded...)
		}
	}
	return chosen, slices.Clip(others)
}

func (r *request) split() []part {
	members, shared := splitFields(r.data, func(n int) bool { return n == r.method.splits })
	parts := []part{{data: shared}}
	for i, member := range members {
		if p := parts[len(parts)-1]; i-p.before == partMembers || i > 0 && len(p.data)+len(member) > partBytes {
			parts = append(parts, part{shared, i})
		}
		last := &parts[len(parts)-1]
		last.data = append(last.data, member...)
	}
	return parts
}

// Transact makes up to 64 calls atomically: all of them take effect, or none. Each step then has its result.
// All primitives come from the same [Client.Together], or all steps use one primitive without partitions. No
// step may wait for other clients. Each step sees what the earlier ones changed. For other primitives, use
// [Client.TransactAcrossGroups].
//
// It fails with [ErrNotApplied] if a step fails, or if its condition does not hold.
func (h *Client) Transact(ctx context.Context, steps ...AnyStep) error {
	return h.transact(ctx, steps)
}

// TransactAcrossGroups is like [Client.Transact], for any primitives of one namespace. A step on a primitive
// with partitions names one key. It takes a round trip for each slot, and one more.
func (h *Client) TransactAcrossGroups(ctx context.Context, steps ...AnyStep) error {
	return h.transact(ctx, steps, Option{"AcrossGroups", true})
}

func (h *Client) transact(ctx context.Context, steps []AnyStep, options ...Option) error {
	txn := newStep(&h.handle, &methodClient_Transact, options, func(f field, index *int) {
		if r := readResult(f.fields()); *index >= len(steps) {
			f.fail(failure(ErrProtocolError, RetryAmbiguous, "there are more results than steps", nil))
		} else if r.err != nil {
			steps[*index].reset(r.err)
		} else {
			steps[*index].reset(nil)
			steps[*index].decode(f.session, r.response)
		}
		*index++
	})
	for i, step := range steps {
		r, start := step.reset(errNoResult), len(txn.data)
		if r.link != h.link {
			txn.fail(invalid("step %d belongs to another client", i+1))
		}
		if slices.ContainsFunc(r.leases, func(l *Lease) bool { return l.session.ctx.Err() != nil }) {
			txn.fail(&Error{Kind: ErrNotApplied, Retry: RetryNever, Index: int64(i), Message: errUnsent.Message})
		}
		if txn.err != nil {
			continue
		}
		data, err := r.encodeAsStep(ctx)
		txn.fail(err)
		txn.needs.include(r.needs)
		putStr(&txn.writer, callMethod, r.method.path)
		putBytes(&txn.writer, callRequest, data)
		txn.enclose(transactRequestSteps, start)
		txn.steps, txn.leases = append(txn.steps, r), append(txn.leases, r.leases...)
	}
	return txn.do(ctx)
}
