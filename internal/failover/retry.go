package failover

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/sleep"
)

// How long to repeat a call: an unreachable server may be restarting, and one without a leader has
// one after an election. One that reports how few voters respond has already waited for that.
const (
	retryUnreachable = 3 * time.Second
	retryNoLeader    = 15 * time.Second
)

const (
	firstPause, lastPause = 50 * time.Millisecond, time.Second
	// resolveEvery is the least time between two lookups of the names.
	resolveEvery = 2 * time.Second
)

// ErrSilent tells Retry that a server accepted a call and did not respond in time.
var ErrSilent = errors.New("the server did not respond in time")

// Retry repeats a call on one server after another, as long as its error is Retriable or ErrSilent.
// The call must use c, and must end with another error when its time is up.
func (c *Conn) Retry(ctx context.Context, call func() error) error {
	pause, limit := firstPause, retryUnreachable
	slow := c.cfg.Slow
	var refusal error   // the last one of a reachable server, which says more than a failed connection
	var start time.Time // of the failures: a call may have run for long before its connection broke
	for attempt := 1; ; attempt++ {
		s, turn := c.selected()
		err := call()
		if attempt == 1 {
			start = time.Now()
		}
		if errors.Is(err, ErrSilent) {
			limit = retryNoLeader // it may have waited for a leader
			c.next(turn)
			continue
		}
		if status.Code(err) == codes.Canceled && ctx.Err() == nil && !slices.Contains(c.Servers(), s) {
			continue // a lookup has removed the server
		}
		if !Retriable(err) {
			return err
		}
		c.next(turn)
		if Responded(err) {
			refusal = err
			if !majorityLost(err) {
				limit = retryNoLeader
			}
		} else if !unreached(err) && !Responded(refusal) {
			refusal = err
		}
		if attempt%len(c.Servers()) != 0 {
			continue // all are asked before a pause
		}
		c.refresh(ctx)
		if time.Since(start)+pause > limit {
			return c.Unavailable(cmp.Or(refusal, err))
		}
		if slow != nil && time.Since(start) > 500*time.Millisecond {
			slow()
			slow = nil
		}
		if !sleep.For(ctx, pause) {
			return c.Unavailable(cmp.Or(refusal, err))
		}
		pause = min(2*pause, lastPause)
	}
}

// refresh looks the names up again after all servers have failed: they may have new addresses.
func (c *Conn) refresh(ctx context.Context) {
	c.mu.Lock()
	due := time.Since(c.resolved) >= resolveEvery
	if due {
		c.resolved = time.Now() // one lookup for concurrent calls
	}
	c.mu.Unlock()
	if due {
		_ = c.resolve(ctx) // the known servers stay
	}
}

// An Attempt calls one server. It passes the option sent to the call that changes something, if there is one.
type Attempt func(ctx context.Context, server grpc.ClientConnInterface, sent grpc.CallOption) error

// Call runs an attempt that is safe to repeat. If conn is a *Conn, it has the time limit and the retries of a
// unary call. wait is how long the first of several servers may take; 0 is no limit.
func Call(ctx context.Context, conn grpc.ClientConnInterface, wait time.Duration, attempt Attempt) error {
	if c, ok := conn.(*Conn); ok {
		return c.call(ctx, wait, attempt)
	}
	ctx, cancel := context.WithTimeout(ctx, DefaultTimeout)
	defer cancel()
	return attempt(ctx, conn, grpc.EmptyCallOption{})
}

func (c *Conn) call(ctx context.Context, wait time.Duration, attempt Attempt) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	deadline, _ := ctx.Deadline() // the caller's may be earlier
	limit := max(0, time.Until(deadline).Round(10*time.Millisecond))
	ctx, err := c.authorize(ctx)
	if err != nil {
		return err
	}
	unknown := false
	err = c.Retry(ctx, func() error {
		s, _ := c.selected()
		limited := ctx
		if wait > 0 && len(c.Servers()) > 1 {
			var cancel context.CancelFunc
			limited, cancel = context.WithTimeout(ctx, wait)
			defer cancel()
		}
		var to peer.Peer // gRPC sets it if the call got a connection
		err := s.checkRelease(limited)
		if err == nil {
			err = attempt(limited, s.conn, grpc.Peer(&to))
		}
		unknown = unknown || (to.Addr != nil && undecided(err))
		if status.Code(err) == codes.DeadlineExceeded && limited != ctx && ctx.Err() == nil {
			wait *= 2
			return ErrSilent
		}
		return err
	})
	if status.Code(err) == codes.DeadlineExceeded && !Responded(err) {
		err = c.Timeout(limit)
	}
	if unknown {
		return afterUndecided(err)
	}
	return err
}

// errBroken ends a Retry whose stream broke after it had worked, so that the next has its full time.
var errBroken = errors.New("the stream broke")

// Receive calls handle with each message of a server-streaming call, until the stream ends or handle
// fails. If conn is a *Conn, a stream that breaks, or does not begin in time, is opened again at the next
// server, and so is one for which handle returns a Retriable error. One whose credentials expire is opened
// again with the current ones. The method must send its first message at once.
func Receive[T any](ctx context.Context, conn grpc.ClientConnInterface, open func(context.Context) (grpc.ServerStreamingClient[T], error), handle func(*T) error) error {
	c, ok := conn.(*Conn)
	if !ok {
		_, err := receive(ctx, 0, open, handle)
		return err
	}
	for {
		var wait time.Duration
		if len(c.Servers()) > 1 {
			wait = ResponseTimeout
		}
		err := c.Retry(ctx, func() error {
			_, turn := c.selected()
			began, err := receive(ctx, wait, open, handle)
			if errors.Is(err, ErrSilent) {
				wait = min(2*wait, DefaultTimeout)
			} else if began && Retriable(err) {
				c.next(turn)
				return errBroken
			} else if code := status.Code(err); began && (code == codes.Unauthenticated || code == codes.PermissionDenied) {
				return errBroken // its token has expired, or its roles have changed; a new one may work
			}
			return err
		})
		if !errors.Is(err, errBroken) {
			return err
		}
		sleep.For(ctx, firstPause) // if ctx has ended, the next call reports it
	}
}

// receive reads one stream. It returns ErrSilent if the first message takes longer than wait, unless that is 0.
func receive[T any](parent context.Context, wait time.Duration, open func(context.Context) (grpc.ServerStreamingClient[T], error), handle func(*T) error) (began bool, err error) {
	if parent.Err() != nil {
		return false, status.FromContextError(parent.Err()).Err()
	}
	// The server gets no deadline. Its copy could expire first, and fail the stream while parent has not ended.
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	defer cancel()
	defer context.AfterFunc(parent, cancel)()
	inTime := func() bool { return true }
	if wait > 0 {
		inTime = time.AfterFunc(wait, cancel).Stop
	}
	var m *T
	stream, err := open(ctx)
	if err == nil {
		m, err = stream.Recv()
	}
	if !inTime() && parent.Err() == nil {
		return false, ErrSilent
	}
	for ; err == nil; m, err = stream.Recv() {
		if err := handle(m); err != nil {
			return began, err
		}
		began = true
	}
	if errors.Is(err, io.EOF) {
		return began, nil
	}
	if parent.Err() != nil && (status.Code(err) == codes.Canceled || errors.Is(err, context.Canceled)) {
		return began, status.FromContextError(parent.Err()).Err()
	}
	return began, err
}
