package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
)

// ofFirstRelease reports whether a version names the release of level 1, whose programs state no level.
func ofFirstRelease(version string) bool {
	return strings.Contains(version, level.First.Release().Commit)
}

// planesOf returns the data planes of a group with their levels and the warnings about versions.
func (s *Service) planesOf(g *state.Group, opts fleet.ListOptions) []*musterv1.DataPlane {
	planes := s.cfg.Fleet.List(g.ID(), opts)
	for _, dp := range planes {
		dp.Level, dp.GroupLevel = uint32(levelOfPlane(dp)), uint32(g.View().Level())
	}
	maskDependencies(g, planes)
	namePlanes(g, planes)
	return markVersions(g.Meta(), planes)
}

// relaysOf returns the relays and agents of a group with their levels.
func (s *Service) relaysOf(g *state.Group) []*musterv1.Relay {
	return withRelayLevels(s.cfg.Fleet.Relays(g.ID()))
}

func withRelayLevels(relays []*musterv1.Relay) []*musterv1.Relay {
	for _, r := range relays {
		r.Level = uint32(level.OrOldest(r.GetLevel()))
		if ofFirstRelease(r.GetVersion()) {
			r.Level = uint32(level.First)
		}
	}
	return relays
}

// levelOfPlane returns the level of an embedded gateway, and 0 for other data planes. Gateways before
// level 3 state none. Those of level 1 refuse the filters for compression, which every group has.
func levelOfPlane(dp *musterv1.DataPlane) level.Level {
	version, isGateway := strings.CutPrefix(dp.GetUserAgent(), "muster-gateway/")
	switch {
	case !isGateway && dp.GetUserAgent() != "muster-gateway":
		return 0
	case dp.GetLevel() != 0:
		return level.Level(dp.GetLevel())
	case ofFirstRelease(version), slices.ContainsFunc(dp.GetRefusals(), refusesCompression):
		return level.First
	}
	return level.Oldest
}

func refusesCompression(r *musterv1.Refusal) bool {
	return strings.Contains(r.GetDetail(), "compressor.v3.Compressor is not supported")
}

// olderThan names the gateways, agents and relays below a level; it is empty if there are none.
func olderThan(l level.Level, planes []*musterv1.DataPlane, relays []*musterv1.Relay) string {
	var older []string
	for _, r := range relays {
		if level.Level(r.GetLevel()) < l {
			older = append(older, fmt.Sprintf("agent or relay %s (level %d)", r.GetId(), r.GetLevel()))
		}
	}
	for _, dp := range planes {
		if dp.GetLevel() != 0 && level.Level(dp.GetLevel()) < l {
			older = append(older, fmt.Sprintf("gateway %s (level %d)", dp.GetId(), dp.GetLevel()))
		}
	}
	return some(older)
}

// some lists the first few names and counts the others.
func some(names []string) string {
	const few = 5
	if more := len(names) - few; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), more)
	}
	return strings.Join(names, ", ")
}

// upgradesOf returns what must be upgraded in a group, one line for each reason.
func upgradesOf(g *state.Group, planes []*musterv1.DataPlane, relays []*musterv1.Relay) (lines []string) {
	l := g.View().Level()
	if older := olderThan(l, planes, relays); older != "" {
		lines = []string{fmt.Sprintf("Too old for group %s (level %s): %s. Upgrade them; see %s", g.ID(), l, older, manual.URL("docs/reference/compatibility.md"))}
	}
	for _, line := range missingFixes(fixes(), g, func() ([]*musterv1.DataPlane, []*musterv1.Relay) { return planes, relays }) {
		lines = append(lines, namesOf(g).In(line))
	}
	return lines
}
