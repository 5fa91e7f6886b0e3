package gateway

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
)

// mirror is a compiled RequestMirrorPolicy.
type mirror struct {
	cluster string
	share   float64
}

// longestCopy bounds a copy whose cluster does not.
const longestCopy = time.Minute

func newMirrors(list []*routev3.RouteAction_RequestMirrorPolicy) ([]mirror, error) {
	var out []mirror
	for i, m := range list {
		if !m.GetDisableShadowHostSuffixAppend() {
			return nil, fmt.Errorf("[%d]: disable_shadow_host_suffix_append has to be set", i)
		}
		one := mirror{cluster: m.GetCluster(), share: 1}
		if f := m.GetRuntimeFraction().GetDefaultValue(); f != nil {
			one.share = float64(f.GetNumerator()) / denominator(f)
		}
		out = append(out, one)
	}
	return out, nil
}

// mirror starts copies of the request as it goes upstream. They get the body while it is read.
func (x *exchange) mirror() {
	if x.upgrade != "" {
		return
	}
	for _, m := range x.route.forward.mirrors {
		if c, found := x.table.clusters.Get([]byte(m.cluster)); found && rand.Float64() < m.share {
			x.copyTo(c)
		}
	}
}

func (x *exchange) copyTo(c *cluster) {
	h := c.set.Load().pick(0, false, 0)
	if h == nil || !c.transport.acquire() {
		return
	}
	a := x.gw.admission
	room := &bodyMemory{from: a}
	end := func() { c.inFlight.Add(-1); c.transport.release(); room.end() }
	if n := c.inFlight.Add(1); (c.cfg.maxRequests > 0 && n > c.cfg.maxRequests) || !a.admitMirror() || !room.takeSpare(requestCost+int(x.headCost)) {
		end()
		return
	}
	limited, stop := context.WithTimeout(x.on.upgrades, cmp.Or(c.cfg.maxDuration, longestCopy))
	y := &exchange{
		in: x.in.Clone(limited), gw: x.gw, route: x.route, cluster: clusterUse{cluster: c},
		method: x.method, newMethod: x.newMethod, host: x.host, path: x.path, query: x.query, hasQuery: x.hasQuery,
	}
	if x.in.ContentLength != 0 {
		body := &bodyCopy{unsent: &c.unsent, left: x.in.ContentLength, room: room}
		body.changed.L = &body.mu
		x.in.Body = copiedBody{x.in.Body, body}
		y.body = &replay{src: body, limit: keepForReconnect, room: room, progress: func() {}}
		x.atEnd = append(x.atEnd, func() { body.add(nil, io.ErrUnexpectedEOF) })
		context.AfterFunc(limited, func() { _ = body.Close() })
	}
	x.gw.tasks.Go(func() {
		defer end()
		defer y.body.stop(func() {})
		defer stop() // also closes the copy, which ends a pending read
		ctx, cancel := context.WithCancelCause(limited)
		defer cancel(nil)
		ctx, req, err := y.outgoing(ctx, h)
		if err != nil {
			return
		}
		if resp, err := c.transport.roundTrip(ctx, req, &trip{ctx: ctx, cancel: cancel}); err == nil {
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
	})
}

// copiedBody is a request's body that adds what is read to a copy.
type copiedBody struct {
	io.ReadCloser
	to *bodyCopy
}

// Read implements io.Reader.
func (b copiedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.to.add(p[:n], err)
	return n, err
}

// maxUnsent bounds the bytes that wait for one mirror. A slow mirror loses copies and delays no request.
const maxUnsent = 64 << 20

// bodyCopy is a pipe whose writer never waits. It is safe for concurrent use.
type bodyCopy struct {
	unsent *atomic.Int64 // shared by the mirror's copies
	room   *bodyMemory   // has the capacity of held

	mu      sync.Mutex
	changed sync.Cond
	held    bytes.Buffer
	left    int64 // of the declared length; negative without one
	end     error // follows held
}

// add appends the result of a read, unless the copy has ended.
func (b *bodyCopy) add(p []byte, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.end != nil {
		return
	}
	before := b.held.Cap()
	b.held.Write(p)
	if b.left -= int64(len(p)); b.left == 0 {
		err = io.EOF
	}
	b.end = err
	if b.unsent.Add(int64(len(p))) > maxUnsent || !b.room.takeSpare(b.held.Cap()-before) {
		b.drop()
	}
	b.changed.Broadcast()
}

func (b *bodyCopy) drop() {
	b.unsent.Add(-int64(b.held.Len()))
	b.room.release(b.held.Cap())
	b.held, b.end = bytes.Buffer{}, io.ErrClosedPipe
}

// Read implements io.Reader.
func (b *bodyCopy) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.held.Len() == 0 {
		if b.end != nil {
			return 0, b.end
		}
		b.changed.Wait()
	}
	n, err := b.held.Read(p)
	b.unsent.Add(-int64(n))
	return n, err
}

// Close implements io.Closer.
func (b *bodyCopy) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.drop()
	b.changed.Broadcast()
	return nil
}
