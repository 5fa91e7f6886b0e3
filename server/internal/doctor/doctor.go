package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/upgrade"
)

// The limits of a diagnosis.
const (
	maxFindings    = 10 // of one check
	maxExpirations = 10
	maxCosts       = 5
	maxNames       = 5 // in one message
)

const (
	ok      = musterv1.Severity_SEVERITY_OK
	warning = musterv1.Severity_SEVERITY_WARNING
	failure = musterv1.Severity_SEVERITY_FAILURE
)

// Facts is what a server knows, reduced to what the caller may see.
type Facts struct {
	Now time.Time
	// Servers are the members of the cluster.
	Servers []Server
	// Tenant is set for a caller without a role for all groups. Of the servers, only the quorum is checked.
	Tenant bool
	// LearnAddresses is set if agents, gateways and relays learn the servers' addresses.
	LearnAddresses bool
	// ManualBackup is when a snapshot was last saved through the API; zero if that is not known.
	ManualBackup time.Time
	// FirstKey is set if all servers accept the API key that the first one created.
	FirstKey bool

	// SecretsUnchecked is set if objects refer to secrets, and no leader has looked them up since its election.
	SecretsUnchecked bool

	// Fleet has the data planes of all groups. FleetError says why it is nil.
	Fleet      *musterv1.ListDataPlanesResponse
	FleetError string
	// Relays has each relay once for each of its groups, by group.
	Relays map[string][]*musterv1.Relay
	// RelayStates has the relays of all groups and of none. It is empty for a tenant.
	RelayStates []*musterv1.RelayState
	// Release is the release that the stored data needs.
	Release release.Number
	// UpgradeChanges has the result of the upgrade check, by group.
	UpgradeChanges map[string]upgrade.Changes
	// Upstreams has each group, by id.
	Upstreams []Upstreams
	// Rollouts has the running rollout and the ended ones in the history, by group.
	Rollouts map[string][]*musterv1.Rollout
	// RolloutOwners has the owner of each group's running rollout, if it stages owned objects.
	RolloutOwners map[string]string
	// Ssls has the ssls of each group that has any, with their secrets resolved.
	Ssls map[string][]*musterv1.Resource
	// AcmeNames are the claimed names of all groups.
	AcmeNames []*musterv1.AcmeName
	// Groups are those that the caller sees. Templates is empty for a tenant, who cannot copy their objects.
	Groups    []*state.Group
	Templates state.Templates
	// Expirations leaves out those in the servers' reports.
	Expirations []*musterv1.Expiration
	Costs       []*musterv1.GroupCost
}

// Server is a member of the cluster.
type Server struct {
	*musterv1.Peer
	// Report is nil if the server is unreachable.
	Report *musterv1.ServerReport
	// Asked and Answered enclose the report's time, by the clock of Facts.Now.
	Asked, Answered time.Time
}

// Diagnose runs all checks.
func Diagnose(f *Facts) *musterv1.DiagnoseResponse {
	resp := &musterv1.DiagnoseResponse{}
	expirations, costs := f.expirations(), f.costs()
	missing, incomplete := f.missing(), []*musterv1.Finding{}
	servers := !f.Tenant && len(f.Servers) > 0
	for _, c := range []struct {
		name string
		runs bool
		gap  string // what the check cannot see
		run  func(*findings) (passed string)
	}{
		{"quorum", true, "", f.checkQuorum},
		{"servers", servers, "", f.checkServers},
		{"disks", servers, missing.disks, f.checkDisks},
		{"clocks", servers, missing.reports, f.checkClocks},
		{"backups", servers, missing.reports, f.checkBackups},
		{"api-keys", servers, missing.reports, f.checkFirstKey},
		{"expiry", true, cmp.Or(missing.state, missing.reports, missing.fleet), func(out *findings) string { return f.checkExpiry(out, expirations) }},
		{"certificates", len(f.Ssls) > 0, missing.state, f.checkCertificates},
		{"acme", len(f.AcmeNames) > 0, cmp.Or(missing.state, missing.fleet), f.checkAcme},
		{"templates", len(f.Templates) > 0, missing.state, f.checkTemplates},
		{"data-planes", true, missing.fleet, f.checkDataPlanes},
		{"versions", servers, missing.versions, f.checkVersions},
		{"upgrade", true, missing.state, f.checkUpgrade},
		{"addresses", f.Fleet != nil && !f.Tenant, missing.fleet, f.checkAddresses},
		{"objects", f.Fleet != nil, missing.fleet, f.checkObjects},
		{"upstreams", f.Fleet != nil, missing.fleet, f.checkUpstreams},
		{"rollouts", len(f.Rollouts) > 0, cmp.Or(missing.state, missing.fleet), f.checkRollouts},
		{"secrets", f.Fleet != nil, missing.secrets, f.checkSecrets},
		{"dependencies", f.Fleet != nil, cmp.Or(missing.fleet, missing.reports), f.checkDependencies},
		{"cost", true, missing.state, func(out *findings) string { return checkCosts(out, costs) }},
	} {
		if !c.runs {
			continue
		}
		out := &findings{check: c.name}
		passed := c.run(out)
		switch {
		case c.gap != "":
			incomplete = append(incomplete, out.unchecked(c.gap, passed))
		case len(out.list) == 0:
			out.add(ok, "", "", "%s", passed)
		}
		resp.Findings = append(resp.Findings, out.bounded()...)
	}
	resp.Findings = append(resp.Findings, incomplete...)
	slices.SortStableFunc(resp.Findings, worseFirst)
	resp.Expirations, resp.Costs = expirations[:min(len(expirations), maxExpirations)], costs[:min(len(costs), maxCosts)]
	return resp
}

// findings collects the problems that one check finds.
type findings struct {
	check string
	list  []*musterv1.Finding
}

func (f *findings) add(severity musterv1.Severity, group, action, format string, args ...any) {
	f.list = append(f.list, &musterv1.Finding{Check: f.check, Severity: severity, Group: group, Message: fmt.Sprintf(format, args...), Action: action})
}

// unchecked returns the finding of a check that could not see everything.
func (f *findings) unchecked(gap, passed string) *musterv1.Finding {
	message := "not checked: " + gap
	if len(f.list) == 0 && passed != "" {
		message += "; otherwise " + passed
	}
	return &musterv1.Finding{Check: f.check, Severity: warning, Message: message, Action: "Fix what the checks quorum and servers found. After an election, wait a minute."}
}

// bounded returns the worst problems and a count of the others.
func (f *findings) bounded() []*musterv1.Finding {
	slices.SortStableFunc(f.list, worseFirst)
	if more := len(f.list) - maxFindings; more > 1 {
		severity := f.list[maxFindings].GetSeverity()
		f.list = f.list[:maxFindings]
		f.addRemedy(severity, "", remedy{action: "Fix those above, and run muster doctor again.", inConsole: "Fix those above."}, "%d more findings of this check are not shown", more)
	}
	return f.list
}

func worseFirst(a, b *musterv1.Finding) int { return cmp.Compare(b.GetSeverity(), a.GetSeverity()) }

// some lists the first few names and counts the others.
func some(names []string) string {
	if more := len(names) - maxNames; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), more)
	}
	return strings.Join(names, ", ")
}

func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// span writes a duration in one unit.
func span(d time.Duration) string {
	switch d = max(d, 0); {
	case d >= 48*time.Hour:
		return count(int(d.Hours()/24), "day")
	case d >= 2*time.Hour:
		return count(int(d.Hours()), "hour")
	case d >= 2*time.Minute:
		return count(int(d.Minutes()), "minute")
	}
	return count(int(d.Seconds()), "second")
}
