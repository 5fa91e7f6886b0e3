package doctor

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/upgrade"
)

func (f *Facts) checkVersions(out *findings) string {
	action := "Finish the upgrade; see " + manual.URL("docs/operate/upgrade.md")
	var versions []string
	for _, s := range f.Servers {
		if s.GetVersion() == "" {
			continue
		}
		versions = append(versions, s.GetVersion())
		if err := release.Check("server "+s.GetId(), release.Number(s.GetLevel())); err != nil {
			out.add(failure, "", fmt.Sprintf("Upgrade all servers to %s first. Until then, this one refuses writes.", release.Previous), "%s", err)
		}
	}
	if versions = slices.Compact(slices.Sorted(slices.Values(versions))); len(versions) > 1 {
		out.add(warning, "", action, "the servers run different versions: %s", some(versions))
	}
	return "the servers run one version"
}

// checkUpgrade has a finding for each change of the upgrade check.
func (f *Facts) checkUpgrade(out *findings) string {
	for _, g := range f.Groups {
		changes := f.UpgradeChanges[g.ID()]
		for _, c := range changes {
			severity, outcome, action := failure, "withheld", c.GetRemedy()
			switch {
			case !changes.Withhold(g):
				severity, outcome, action = warning, "accepted", "Upgrade all servers. The leader then marks the group as upgraded."
			case !c.GetBlocks() && !upgrade.Accepted(g.Meta()):
				action += fmt.Sprintf(" Or accept the changes: muster group update %s --add-label %s=%s", g.ID(), upgrade.Label, release.Current)
			}
			out.addRemedy(severity, g.ID(), remedy{action: action}, "%s: with %s, %s", outcome, release.Current, upgrade.Describe(c)).Objects = objects(c.GetObject())
		}
	}
	if f.Release < release.Current {
		return fmt.Sprintf("%s changes no group, and %s can still read the data", release.Current, release.Previous)
	}
	return fmt.Sprintf("no group awaits the upgrade, and the data needs %s", release.Current)
}

// awaitsUpgrade reports whether the upgrade check withholds a group.
func (f *Facts) awaitsUpgrade(id string) bool {
	changes := f.UpgradeChanges[id]
	return len(changes) > 0 && slices.ContainsFunc(f.Groups, func(g *state.Group) bool { return g.ID() == id && changes.Withhold(g) })
}
