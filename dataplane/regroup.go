package dataplane

import musterv1 "github.com/musterhq/muster/proto/muster/v1"

// This file lets a client follow its group's name to a group with lower revisions.

// followsName reports whether a client may leave its floor behind with its group. Relays follow an id, and no signature
// covers which group has a name.
func followsName(cfg *Config) bool {
	return kindOf(cfg.TypeURLs) != kindRelay && !cfg.WriteAhead && len(cfg.ManifestKeys) == 0
}

// succeeds reports whether next is a revision of another group that was created after that of held, which may be nil. The order of
// creation keeps an upstream that is out of date from leading back to the group that had the name before.
func succeeds(cfg *Config, next, held *musterv1.Manifest) bool {
	return followsName(cfg) && held != nil && next.GetGroup() != held.GetGroup() && next.GetEpoch() >= held.GetEpoch() && next.GetRevision() > 0 &&
		next.GetGroupCreatedAt().AsTime().After(held.GetGroupCreatedAt().AsTime())
}

// discardFloor forgets the floor of another group, also on disk.
func (c *Client) discardFloor() {
	c.floor = version{}
	if c.cache != nil {
		c.writes++                    // a gap, so that the next write is whole
		_ = c.files.Do(func() error { // the disk's status shows a hang
			c.cache.discardFloor()
			return nil
		})
	}
}
