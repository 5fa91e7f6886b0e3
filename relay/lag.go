package relay

import (
	"errors"
	"fmt"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// lag is what the upstream's latest confirmation of a report says about revisions that the relay lacks.
// It is immutable.
type lag struct {
	at     time.Time
	groups map[*subscription]lacking
	source time.Time // since when the upstream says that it is behind itself; zero if it does not
}

// lacking is a version that the upstream has been serving since a time.
type lacking struct {
	version wire.Version
	since   time.Time
}

var errSourceBehind = errors.New("the upstream is behind its own source")

// next returns the lag after another confirmation. A group that keeps changing is not behind as long as
// it reaches each version in time.
func (l lag) next(now time.Time, newer map[*subscription]wire.Version, sourceBehind bool) lag {
	n := lag{at: now, groups: make(map[*subscription]lacking, len(newer))}
	for sub, v := range newer {
		n.groups[sub] = lacking{v, now}
		if before, ok := l.groups[sub]; ok && sub.lacks(before.version) {
			n.groups[sub] = before
		}
	}
	if sourceBehind {
		if n.source = l.source; n.source.IsZero() {
			n.source = now
		}
	}
	return n
}

// exceeds returns why the relay has been behind for a time or longer; nil if it has not.
func (l lag) exceeds(limit time.Duration) error {
	for sub, lacks := range l.groups {
		if l.at.Sub(lacks.since) >= limit && sub.lacks(lacks.version) {
			return fmt.Errorf("group %s is behind the upstream, which has served version %s since %s: see the log of this relay",
				sub.id, lacks.version, lacks.since.Format(time.RFC3339))
		}
	}
	if !l.source.IsZero() && l.at.Sub(l.source) >= limit {
		return errSourceBehind
	}
	return nil
}

// lacks reports whether the subscription serves an older version, or none.
func (s *subscription) lacks(v wire.Version) bool {
	served := s.served.Load()
	return served == nil || served.Less(v)
}

// noteLag handles the upstream's confirmation of a report.
func (c *control) noteLag(versions []*musterv1.RelayedVersion, sourceBehind bool) {
	newer := map[*subscription]wire.Version{}
	c.groups.mu.Lock()
	for _, v := range versions {
		if sub := c.groups.groups[v.GetGroup()]; sub != nil {
			newer[sub] = wire.NewVersion(v.GetEpoch(), v.GetRevision())
		}
	}
	c.groups.mu.Unlock()
	var before lag
	if l := c.currentLag(); l != nil {
		before = *l
	}
	next := before.next(time.Now(), newer, sourceBehind)
	c.lag.Store(&next)
}

// currentLag returns nil once the upstream is gone for a while: during an outage a relay with an old
// configuration is better than none.
func (c *control) currentLag() *lag {
	l := c.lag.Load()
	if l == nil || (c.route.Load() == nil && time.Since(l.at) > reportIdle+c.cfg.behindAfter()) {
		return nil
	}
	return l
}

// behind returns why the relay stays behind its source; nil if it does not, or cannot know.
func (c *control) behind() error {
	if l := c.currentLag(); l != nil {
		return l.exceeds(c.cfg.behindAfter())
	}
	return nil
}

// offeredRoute is Route for those below. A relay that is behind counts as cut off, so that they look for
// another upstream.
func (c *control) offeredRoute() *musterv1.RelayRoute {
	if c.behind() == nil {
		return c.Route()
	}
	// With the relays, so that two that follow each other do not keep each other behind.
	above := c.route.Load()
	return &musterv1.RelayRoute{
		CutOff: true, Behind: true,
		Relays: append([]string{c.cfg.ID}, above.GetRelays()...), Instances: append([]uint64{c.instance}, above.GetInstances()...),
	}
}
