package dataplane

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// storeSearch is a search of the fallback store, in its own goroutine.
type storeSearch struct {
	cancel context.CancelFunc
	now    chan struct{} // skips the wait before it
	found  chan *State   // one result; nil if there is nothing to use
}

// startSearch searches the fallback store after some time, unless a search is running or
// recent, or there is no fallback store.
func (c *Client) startSearch(ctx context.Context, after time.Duration) {
	if c.cfg.FallbackStore == nil || c.searching != nil || time.Now().Before(c.nextSearch) {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	l := &storeSearch{cancel: cancel, now: make(chan struct{}, 1), found: make(chan *State, 1)}
	c.searching = l
	c.parts.Go(func() {
		defer cancel()
		t := time.NewTimer(after)
		defer t.Stop()
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-l.now:
		}
		l.found <- c.searchStore(ctx)
	})
}

// searchNow skips the wait of the running search, or starts one: every server has failed.
func (c *Client) searchNow(ctx context.Context) {
	if l := c.searching; l != nil {
		select {
		case l.now <- struct{}{}:
		default:
		}
		return
	}
	c.startSearch(ctx, 0)
}

// searchStore returns the newest state in the fallback store that is newer than the one in service.
func (c *Client) searchStore(ctx context.Context) *State {
	started := time.Now()
	have := c.State()
	store, id := *c.cfg.FallbackStore, have.Manifest().GetGroup()
	store.ids = id != "" || kindOf(c.cfg.TypeURLs) == kindRelay // relays follow groups by their ids
	store.admit = c.admit
	if slices.Contains(c.node.GetClientFeatures(), wire.Stageable) {
		store.node = c.cfg.NodeID
	}
	s, err := store.newest(ctx, cmp.Or(id, c.cfg.Group), c.cfg.TypeURLs, wire.NewVersion(have.Epoch(), have.Revision()), func(k KeptSnapshot, reason error) {
		c.failures.Error(c.log, "configuration in the fallback store refused", "object", k.Name, "reason", reason)
	})
	if ctx.Err() != nil {
		return nil // a server has answered, or the client stops
	}
	read := FallbackStoreRead{Took: time.Since(started), Err: err, Found: s != nil}
	switch {
	case err != nil:
		c.failures.Warn(c.log, "cannot read the fallback store", "error", err)
	case s != nil:
		read.Epoch, read.Revision = s.Epoch(), s.Revision()
	case !c.Status().Configured:
		c.failures.Warn(c.log, "the fallback store has no usable configuration")
	default:
		c.log.Debug("the fallback store has nothing newer", "epoch", have.Epoch(), "revision", have.Revision())
	}
	c.cfg.Hooks.fallbackStoreRead(read)
	return s
}

var (
	errLaterGroup   = errors.New("it belongs to a later group with the same id")
	errEarlierGroup = errors.New("another group")
)

// admit refuses a state of the fallback store whose group replaced the one in service, or the one of the
// client's certificate. Only a server can tell whether a data plane belongs to the new group. It also
// refuses one whose group was replaced by that of the certificate.
func (c *Client) admit(s *State) error {
	var created time.Time
	if at := s.Manifest().GetGroupCreatedAt(); at != nil {
		created = at.AsTime()
	}
	if own := c.State().Manifest().GetGroupCreatedAt(); own != nil && own.AsTime().Before(created) {
		return errLaterGroup
	}
	cert := c.certificate()
	if cert == nil && !created.IsZero() && created.Before(c.cfg.FallbackStore.since) {
		return fmt.Errorf("%w: it is of an earlier group with the id than the join token", errEarlierGroup)
	}
	if err := checkEarlierGroup(cert, s.Manifest()); err != nil || cert == nil {
		return err
	}
	return join.CheckRevoked(cert, nil, func(string) (string, time.Time) { return s.Manifest().GetGroup(), created })
}

// certificate returns that of the next connection; nil if there is none.
func (c *Client) certificate() *x509.Certificate {
	cert, _ := x509.ParseCertificate(c.upstream.certificate())
	c.lastCert.Store(cert)
	return cert
}

// checkEarlierGroup refuses a Manifest of a deleted group whose id the certificate's group has taken. Either may
// be nil.
func checkEarlierGroup(cert *x509.Certificate, m *musterv1.Manifest) error {
	if m.GetGroupCreatedAt() == nil {
		return nil
	}
	if err := join.CheckEarlierGroup(cert, m.GetGroup(), m.GetGroupCreatedAt().AsTime()); err != nil {
		return fmt.Errorf("%w: %w", errEarlierGroup, err)
	}
	return nil
}

// searchResult returns the channel of the running search's result; nil without a search.
func (c *Client) searchResult() <-chan *State {
	if c.searching == nil {
		return nil
	}
	return c.searching.found
}

// searchDone ends a search after its result.
func (c *Client) searchDone() {
	c.searching.cancel()
	c.searching = nil
	d := c.cfg.Timing.FallbackStoreRetry
	if !c.Status().Configured {
		d = min(d, searchAgain)
	}
	c.nextSearch = time.Now().Add(d/2 + time.Duration(rand.Int64N(int64(d/2)+1)))
}

// searchAgain is the longest wait between two searches while nothing is in service.
const searchAgain = 5 * time.Second

// stopSearch cancels the search, after a server has answered.
func (c *Client) stopSearch() {
	if c.searching != nil {
		c.searching.cancel()
		c.searching = nil
	}
}

// waitToRetry waits before the next server is tried. It returns early when another client has
// reached a server, when the servers or the certificate change, or with a state that the search
// has found.
func (c *Client) waitToRetry(ctx context.Context, wait time.Duration) (*State, bool) {
	if wait <= 0 {
		select {
		case s := <-c.searchResult():
			c.searchDone()
			return s, ctx.Err() == nil
		default:
			return nil, ctx.Err() == nil
		}
	}
	t := time.NewTimer(wait)
	defer t.Stop()
	var heard <-chan struct{}
	if !c.reached {
		heard = c.upstream.news()
	}
	check := time.NewTicker(time.Second)
	defer check.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil, false
		case <-t.C:
			return nil, true
		case <-c.saveDue():
			c.saveAgain()
		case s := <-c.suspensions:
			if !c.suspend(ctx, s) {
				return nil, false
			}
		case <-check.C:
			if c.resetIfChanged(ctx) {
				return nil, ctx.Err() == nil
			}
		case <-heard:
			c.picker.back(c.upstream.lastHeard())
			return nil, sleep.For(ctx, c.picker.spread())
		case s := <-c.searchResult():
			c.searchDone()
			return s, true
		}
	}
}

// applyFromStore applies a configuration from the fallback store.
func (c *Client) applyFromStore(ctx context.Context, state *State) {
	at, now := wire.NewVersion(state.Epoch(), state.Revision()), c.State()
	refuse := func(reason string) {
		c.log.Error("configuration in the fallback store refused", "reason", reason, "epoch", at.Epoch, "revision", at.Revision,
			"newest_epoch", c.floor.Epoch, "newest_revision", c.floor.Revision)
	}
	serving := c.Status().Configured
	switch {
	case serving && !wire.NewVersion(now.Epoch(), now.Revision()).Less(at):
		return // a server was faster
	case at.Epoch < c.floor.Epoch:
		refuse(errOlderEpoch.Error())
		return
	case c.cfg.WriteAhead && (at.Less(c.floor) || c.floorLost):
		refuse("it may be older than the last one served")
		return
	case at.Less(c.floor):
		c.log.Warn("configuration in the fallback store is older than the newest that was in service",
			"revision", at.Revision, "newest", c.floor.Revision)
	}
	if !c.cfg.CatchAllParts {
		state = state.undivided(c.cfg.TypeURLs)
	}
	c.applySaved(ctx, state, "fallback store")
}
