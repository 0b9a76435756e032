package quorate

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
)

// cursor lets an endless listing continue on a new stream.
type cursor interface {
	// resume returns the request for the next stream, including the first.
	resume(context.Context) ([]byte, error)
	// advance takes the stream's next response or error, and reports whether the response is new.
	advance(context.Context, []byte, error) (bool, error)
}

// stateCursor follows a listing whose streams begin with the current state.
type stateCursor struct {
	request            *request
	last               []byte
	hasLast, isResumed bool
}

func newStateCursor(r *request) cursor { return &stateCursor{request: r} }

func (c *stateCursor) resume(context.Context) ([]byte, error) {
	c.isResumed = c.hasLast
	return c.request.data, nil
}

func (c *stateCursor) advance(_ context.Context, response []byte, err error) (bool, error) {
	if err != nil {
		return false, err
	}
	isNew := !c.isResumed || !bytes.Equal(response, c.last)
	c.last, c.hasLast, c.isResumed = response, true, false
	return isNew, nil
}

const (
	entryIndex = 1 // The field number of a log entry's index.

	// A position begins with its format, the cluster's id and the primitive's id.
	clusterEnd, primitiveEnd = 1 + 16, 1 + 16 + 10
)

// logCursor follows the entries of a log, for Tail and Consume.
type logCursor struct {
	request    *request
	log        Log[Raw]
	isConsumer bool
	identity   []byte // The prefix that all positions of this log share; nil until the log exists.
	next       int64  // The index that the program gets next, if hasNext.
	hasNext    bool
	isResumed  bool // The stream must begin at next, or before.
	isFresh    bool // The current stream has not delivered an entry yet.
}

func newLogCursor(r *request) cursor {
	log := Log[Raw]{handle{link: r.link, target: fieldOf(r.data, firstField)}}
	return &logCursor{request: r, log: log, isConsumer: r.method.pulls}
}

func (c *logCursor) resume(ctx context.Context) ([]byte, error) {
	info, err := c.log.Info(ctx, Linearizable())
	if err == nil {
		err = c.checkIdentity(ctx)
	}
	c.isResumed, c.isFresh = c.hasNext, true
	if err != nil || c.isConsumer { // The service begins at a consumer's saved position.
		return c.request.data, err
	}
	options := c.request.method.options
	from := options[slices.IndexFunc(options, func(p parameter) bool { return p.option == WithFrom(0).name })]
	fromFields, others := splitFields(c.request.data, func(n int) bool { return n == from.number })
	if !c.hasNext && fromFields != nil {
		return c.request.data, nil
	} else if !c.hasNext {
		c.next, c.hasNext = info.Next, true
	} else if err := c.checkMissed(ctx, info.First); err != nil {
		return nil, err
	}
	w := writer{data: others}
	putInt(&w, from.number, c.next)
	return w.data, nil
}

func (c *logCursor) advance(ctx context.Context, response []byte, err error) (bool, error) {
	if e, ok := errors.AsType[*Error](err); ok && e.Kind == ErrEntriesMissed && c.isResumed && e.Index <= c.next {
		// The consumer's saved position pointed at entries that were delivered and then removed. The service
		// has moved it past them, so a new stream can continue.
		return false, failure(ErrUnavailable, RetrySafe, "entries that were delivered are removed", nil)
	} else if err != nil {
		return false, err
	}
	// The log may have been replaced since resume checked it.
	if c.isFresh && (c.isResumed || c.identity == nil) {
		if err := c.checkIdentity(ctx); err != nil {
			return false, err
		}
	}
	c.isFresh = false
	var index int64
	for f := new(reader).read(fieldOf(response, firstField)); f.next(); {
		if f.number == entryIndex {
			getInt(f, &index)
		}
	}
	if c.isResumed && index < c.next {
		return false, nil
	} else if c.isResumed && !c.isConsumer {
		// A new Tail stream would silently skip removed entries.
		if err := c.checkMissed(ctx, index); err != nil {
			return false, err
		}
	}
	c.next, c.hasNext, c.isResumed = index+1, true, false
	return true, nil
}

// checkMissed fails if the log had entries between the last delivered one and first, the next one that is left.
func (c *logCursor) checkMissed(ctx context.Context, first int64) error {
	if first <= c.next {
		return nil
	}
	missed, err := c.log.Distance(ctx, c.next, first)
	if errors.Is(err, ErrInvalidArgument) { // A service of release 1.3 lacks the method, and knows no gaps.
		missed = first - c.next
	} else if err != nil || missed == 0 {
		return err
	}
	text := fmt.Sprintf("%d entries of the log were removed before they were read", missed)
	return &Error{Kind: ErrEntriesMissed, Retry: RetryNever, Message: text, Index: first}
}

// checkIdentity checks whether the log was deleted or restored since the last check, which its indexes do not
// show. An unbroken stream would notice that by itself.
func (c *logCursor) checkIdentity(ctx context.Context) error {
	position, _, err := c.log.Position(ctx)
	if err != nil {
		return err
	}
	var identity []byte
	if data, _ := base64.RawURLEncoding.DecodeString(string(position)); len(data) >= primitiveEnd {
		identity = data[:primitiveEnd]
	}
	switch {
	case c.identity == nil || bytes.Equal(identity, c.identity):
	case identity == nil || bytes.Equal(identity[:clusterEnd], c.identity[:clusterEnd]):
		return failure(ErrDeleted, RetryNever, "the log was deleted while it was read", nil)
	case c.isConsumer:
		c.hasNext, c.isResumed = false, false // The consumer resumes at the position in the backup.
	default:
		return failure(ErrCompacted, RetryNever, "the cluster was restored from a backup, or recovered: entries "+
			"that were read may be lost; read the log anew", nil)
	}
	c.identity = identity
	return nil
}
