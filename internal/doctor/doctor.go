package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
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

	// Fleet has the data planes of all groups. FleetError says why it is nil.
	Fleet      *musterv1.ListDataPlanesResponse
	FleetError string
	// Relays has each relay once for each of its groups, by group.
	Relays map[string][]*musterv1.Relay
	// Rollouts has the running rollout and the ended ones in the history, by group.
	Rollouts map[string][]*musterv1.Rollout
	// Expirations leaves out those in the servers' reports.
	Expirations []*musterv1.Expiration
	Costs       []*musterv1.GroupCost
}

// Server is a member of the cluster.
type Server struct {
	*musterv1.Peer
	// Report is nil if the server is unreachable, or too old to send one.
	Report *musterv1.ServerReport
	// Asked and Answered enclose the report's time, by the clock of Facts.Now.
	Asked, Answered time.Time
}

// Diagnose runs all checks.
func Diagnose(f *Facts) *musterv1.DiagnoseResponse {
	resp := &musterv1.DiagnoseResponse{}
	expirations, costs := f.expirations(), f.costs()
	for _, c := range []struct {
		name string
		runs bool
		run  func(*findings) (passed string)
	}{
		{"quorum", true, f.checkQuorum},
		{"servers", !f.Tenant, f.checkServers},
		{"disks", !f.Tenant, f.checkDisks},
		{"clocks", !f.Tenant, f.checkClocks},
		{"backups", !f.Tenant, f.checkBackups},
		{"expiry", true, func(out *findings) string { return f.checkExpiry(out, expirations) }},
		{"data-planes", true, f.checkDataPlanes},
		{"versions", f.Fleet != nil, f.checkVersions},
		{"addresses", f.Fleet != nil && !f.Tenant, f.checkAddresses},
		{"objects", f.Fleet != nil, f.checkObjects},
		{"rollouts", len(f.Rollouts) > 0, f.checkRollouts},
		{"secrets", f.Fleet != nil, f.checkSecrets},
		{"dependencies", f.Fleet != nil, f.checkDependencies},
		{"cost", true, func(out *findings) string { return checkCosts(out, costs) }},
	} {
		if c.runs {
			out := &findings{check: c.name}
			passed := c.run(out)
			resp.Findings = append(resp.Findings, out.bounded(passed)...)
		}
	}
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

// bounded returns the worst problems and a count of the others, or the message passed if there are none.
func (f *findings) bounded(passed string) []*musterv1.Finding {
	if len(f.list) == 0 {
		f.add(ok, "", "", "%s", passed)
	}
	slices.SortStableFunc(f.list, worseFirst)
	if more := len(f.list) - maxFindings; more > 1 {
		severity := f.list[maxFindings].GetSeverity()
		f.list = f.list[:maxFindings]
		f.add(severity, "", "Fix those above, and run muster doctor again.", "%d more findings of this check are not shown", more)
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
