package server

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
)

// levelOfServer returns the level of the server that sent a response. Those of levels 1 and 2 state none.
func levelOfServer(resp *musterv1.PresenceResponse) level.Level {
	if resp.GetLevel() == 0 && resp.GetNewestEntry() < raftstore.NewestEntry {
		return level.First
	}
	return level.OrOldest(resp.GetLevel())
}

// oldest implements admin.Config.OldestServer.
//
// A server that does not respond counts at the level that it last reported, and at least at that of
// the stored data, without which it cannot rejoin. So a failed server blocks only the first use of
// a level.
func (p *presence) oldest(ctx context.Context, need level.Level) (level.Level, string) {
	p.updatePeers()
	if has, who := p.oldestKnown(); has >= need {
		return has, who
	}
	p.exchange(ctx, true) // it may have restarted as a newer version
	var stored level.Level
	for _, peer := range p.list() {
		if !peer.isFailing() {
			continue
		}
		if stored == 0 {
			stored = p.store.State().Level()
		}
		peer.mu.Lock()
		if peer.failing {
			peer.level = max(peer.level, stored)
		}
		peer.mu.Unlock()
	}
	return p.oldestKnown()
}

// levelOf implements admin.Config.PeerLevel.
func (p *presence) levelOf(id string) level.Level {
	if id == p.store.ServerID() {
		return level.Newest
	}
	for _, peer := range p.list() {
		if peer.id == id {
			peer.mu.Lock()
			defer peer.mu.Unlock()
			return peer.level
		}
	}
	return 0
}

func (p *presence) oldestKnown() (has level.Level, who string) {
	has = level.Newest
	for _, peer := range p.list() {
		peer.mu.Lock()
		l, version, failing := max(peer.level, level.First), peer.version, peer.failing
		peer.mu.Unlock()
		switch {
		case l >= has:
		case failing:
			has, who = l, fmt.Sprintf("server %q does not respond and may be at level %s", peer.id, l)
		default:
			has, who = l, fmt.Sprintf("server %q (version %s) is at level %s", peer.id, version, l)
		}
	}
	return has, who
}
