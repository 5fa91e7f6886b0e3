package apisixapi

import (
	"context"
	"crypto/sha256"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// seriesPause is the longest pause between two writes of a series.
	seriesPause = time.Minute
	maxSeries   = 4096
)

// series is the writes of one sync. The tools do not mark where a sync begins, but they list the group's
// objects first. So a series is the writes by one key to one group, without such a list or a pause between them.
type series struct {
	group string        // its id
	base  uint64        // the group's revision before the first write
	plan  string        // the group's rollout plan at that time
	turn  chan struct{} // held by the one write that waits for the quota
	last  time.Time     // guarded by allSeries.mu
	// safe is set once checkTakeover has passed.
	safe atomic.Bool
}

// writer identifies a key and a group, without holding the key.
type writer [sha256.Size]byte

func (c *call) writer() writer {
	return sha256.Sum256([]byte(strings.Join([]string{c.r.Header.Get("X-Api-Key"), c.r.Header.Get("Authorization"), c.group}, "\n")))
}

type allSeries struct {
	mu   sync.Mutex
	open *simplelru.LRU[writer, *series]
}

func newAllSeries() *allSeries {
	open, _ := simplelru.NewLRU[writer, *series](maxSeries, nil) // fails only for a size below 1
	return &allSeries{open: open}
}

// join adds a write to the writer's series. If there is none, it opens and returns next, which may be nil.
func (a *allSeries) join(w writer, next *series) *series {
	a.mu.Lock()
	defer a.mu.Unlock()
	s, found := a.open.Get(w)
	if !found || time.Since(s.last) > seriesPause {
		if s = next; s == nil {
			return nil
		}
		a.open.Add(w, s)
	}
	s.last = time.Now()
	return s
}

func (a *allSeries) end(w writer) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open.Remove(w)
}

// currentSeries returns the series that the request's write belongs to. Of concurrent first writes, the
// one that opens it has read the revision before any of them commits.
func (c *call) currentSeries(ctx context.Context) (*series, error) {
	if s := c.series.join(c.writer(), nil); s != nil {
		return s, nil
	}
	resp, err := c.admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.group})
	if err != nil {
		return nil, err
	}
	return c.series.join(c.writer(), &series{group: resp.GetGroup().GetId(), base: resp.GetGroup().GetRevision(), plan: resp.GetGroup().GetRollout(), turn: make(chan struct{}, 1)}), nil
}
