package server

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/internal/release"
)

// checkServers returns an error that names a member which may be older than a release.
//
// A server that does not respond counts with the release that it last reported, and at least with that of
// the stored data, without which it cannot rejoin. So a failed server blocks only the first write that needs
// this release.
func (p *presence) checkServers(ctx context.Context, need release.Number) error {
	if p.olderThan(need, true) == nil {
		return nil
	}
	p.exchange(ctx, true) // it may have restarted with a newer release
	return p.olderThan(need, true)
}

// olderThan is checkServers from memory. Without withUnknown, it leaves out a lost server that has never responded.
func (p *presence) olderThan(need release.Number, withUnknown bool) error {
	p.updatePeers()
	stored := p.store.State().Release()
	for _, peer := range p.list() {
		peer.mu.Lock()
		n, known, failing, lost := peer.release, peer.responded, peer.failing, peer.lost
		peer.mu.Unlock()
		switch {
		case n >= need:
		case known && !failing && n < release.Previous:
			return release.Check(fmt.Sprintf("server %q", peer.id), n)
		case known && !failing:
			return fmt.Errorf("server %q runs %s; upgrade or remove it first", peer.id, n)
		case stored < need && (known || !lost || withUnknown):
			return fmt.Errorf("server %q does not respond, and may run %s; upgrade or remove it first", peer.id, stored)
		}
	}
	return nil
}
