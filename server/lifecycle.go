package server

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync"
)

// children runs the parts of a server, which stop one by one, in order. The first part that
// fails, or ends before its stop, is reported on failed.
type children struct {
	parent context.Context
	failed chan error
	wg     sync.WaitGroup
}

// newChildren returns an empty set. The parts get the values of ctx, but do not end with it.
func newChildren(ctx context.Context) *children {
	return &children{parent: context.WithoutCancel(ctx), failed: make(chan error, 1)}
}

// child is one running part.
type child struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func (c *children) start(name string, run func(context.Context) error) *child {
	ctx, cancel := context.WithCancel(c.parent)
	ch := &child{cancel: cancel, done: make(chan struct{})}
	c.wg.Go(func() {
		defer close(ch.done)
		err := runPart(ctx, run)
		switch {
		case err != nil:
			c.fail(fmt.Errorf("%s: %w", name, err))
		case ctx.Err() == nil:
			c.fail(fmt.Errorf("%s exited unexpectedly", name))
		}
	})
	return ch
}

// runPart returns a panic as an error, so that the other parts stop in order.
func runPart(ctx context.Context, run func(context.Context) error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
	}()
	return run(ctx)
}

func (c *children) fail(err error) {
	select {
	case c.failed <- err:
	default:
	}
}

// stop stops a part and waits until it has ended. It does nothing for nil.
func (ch *child) stop() {
	if ch == nil {
		return
	}
	ch.cancel()
	<-ch.done
}

// outcome returns the failure that stopped the server, else one during the stop.
func (c *children) outcome(failure error) error {
	if failure != nil {
		return failure
	}
	select {
	case err := <-c.failed:
		return err
	default:
		return nil
	}
}
