package quorate

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Kind is a kind of [Error], for [errors.Is]. An error matches its own kind and all more general kinds.
type Kind string

func (k Kind) Error() string { return "quorate: " + string(k) }

// ErrReleased is the error of a [Lease] that the program itself has released.
const ErrReleased Kind = "Released"

// Retry says whether a call that failed may be repeated.
type Retry string

// The values of [Retry], which say whether a failed call took effect.
const (
	RetrySafe      Retry = "safe"      // It took no effect.
	RetryAmbiguous Retry = "ambiguous" // It may have taken effect.
	RetryNever     Retry = "never"     // The same call cannot succeed.
)

// Error says why a call failed. If its context has ended, [errors.Is] finds that context's error, too.
type Error struct {
	Kind    Kind
	Message string
	Retry   Retry
	// ErrNotApplied: the step that failed, from 0. ErrQueueFull: how many values were added.
	// ErrEntriesMissed: the first index that is left.
	Index int64
	// ErrUnreadable: the key or value that could not be decoded. The call itself took effect.
	Raw Raw
	// The underlying error, if any. ErrNotApplied: the step's error, or nil if only its condition did not
	// hold.
	Cause error

	isOfTransport bool // It comes from the network or a balancer, not from the service.
}

func (e *Error) Error() string {
	if e.Cause != nil {
		return fmt.Sprintf("%v: %s: %v", e.Kind, e.Message, e.Cause)
	}
	return fmt.Sprintf("%v: %s", e.Kind, e.Message)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }

// Is reports whether the error is of that [Kind].
func (e *Error) Is(target error) bool {
	for kind := e.Kind; kind != ""; kind = kind.parent() {
		if target == kind {
			return true
		}
	}
	return false
}

// RetryOf says whether the call that returned the error may be repeated.
func RetryOf(err error) Retry {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Retry
	}
	return RetryAmbiguous
}

func failure(kind Kind, retry Retry, message string, cause error) *Error {
	return &Error{Kind: kind, Retry: retry, Message: message, Cause: cause}
}

func invalid(format string, arguments ...any) *Error {
	return failure(ErrInvalidArgument, RetryNever, fmt.Sprintf(format, arguments...), nil)
}

func cancelledError(ctx context.Context, retry Retry) *Error {
	cause := context.Cause(ctx)
	// Add the cause only as text: the kind of a lost lease says nothing about this call.
	if cause != ctx.Err() {
		cause = fmt.Errorf("%w (%v)", ctx.Err(), cause)
	}
	return failure(ErrCancelled, retry, "the caller gave up", cause)
}

func readError(f field) *Error {
	e := new(Error)
	for f.next() {
		switch f.number {
		case errorKind:
			e.Kind = Kind(f.data)
		case errorMessage:
			e.Message = string(f.data)
		case errorRetry:
			e.Retry = Retry(f.data)
		case errorIndex:
			e.Index = int64(f.bits)
		case errorCause:
			e.Cause = readError(f.fields())
		}
	}
	return e
}

// errorTrailer is the gRPC trailer that carries each error of the service itself.
const errorTrailer = "quorate-error-bin"

// receive returns the next message of a stream, or io.EOF, or an *Error.
func receive(stream grpc.ClientStream) (data []byte, err error) {
	if err = stream.RecvMsg(&data); err == nil || err == io.EOF {
		return data, err
	}
	if trailers := stream.Trailer().Get(errorTrailer); len(trailers) > 0 {
		return nil, readError(new(reader).read([]byte(trailers[0])))
	}
	return nil, transportError(err)
}

// isUnknownSession reports whether the service has refused a call because it does not know the call's
// session.
func isUnknownSession(err error) bool {
	return errors.Is(err, ErrSessionLost) && RetryOf(err) == RetrySafe
}

// isOfTransport reports whether a gRPC call has ended without an answer from the service.
func isOfTransport(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.isOfTransport
}

// asOutage returns ErrUnavailable in place of any status that the service itself has not sent.
func asOutage(err error) error {
	if e, ok := errors.AsType[*Error](err); ok && e.isOfTransport {
		return &Error{Kind: ErrUnavailable, Retry: RetrySafe, Message: e.Message, isOfTransport: true}
	}
	return err
}

func transportError(err error) (e *Error) {
	defer func() { e.isOfTransport = true }()
	switch text := status.Convert(err).Message(); status.Code(err) {
	case codes.Unauthenticated:
		return failure(ErrUnauthenticated, RetryNever, text, nil)
	case codes.InvalidArgument, codes.Unimplemented:
		return invalid("%s", text)
	case codes.ResourceExhausted:
		return failure(ErrOverloaded, RetrySafe, text, nil)
	case codes.Unavailable, codes.Canceled, codes.Internal: // Internal: a load balancer has reset the stream.
		return failure(ErrUnavailable, RetrySafe, text, nil)
	default:
		return failure(ErrFailed, RetryAmbiguous, text, nil)
	}
}
