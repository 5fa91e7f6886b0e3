package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// staleAfter is the lag at which a data plane is more than busy with a recent change.
const staleAfter = 30 * time.Second

// problem is something that several data planes of a group can have in common.
type problem struct {
	severity       musterv1.Severity
	group, message string
	remedy
}

// affected collects the names that have each problem.
type affected map[problem][]string

func (a affected) add(name string, p problem) { a[p] = append(a[p], name) }

// dataPlaneNoun is the noun for which report links the names.
const dataPlaneNoun = "data plane"

// report adds one finding for each problem, and returns them.
func (a affected) report(out *findings, noun string) map[problem]*musterv1.Finding {
	added := map[problem]*musterv1.Finding{}
	for _, p := range slices.SortedFunc(maps.Keys(a), func(x, y problem) int {
		return cmp.Or(cmp.Compare(x.group, y.group), cmp.Compare(x.message, y.message))
	}) {
		names := slices.Compact(slices.Sorted(slices.Values(a[p])))
		added[p] = out.addRemedy(p.severity, p.group, p.remedy, "%s (%s) %s", count(len(names), noun), some(names), p.message)
		if noun == dataPlaneNoun {
			added[p].DataPlanes = names[:min(len(names), maxNames)]
		}
	}
	return added
}

func connected(dp *musterv1.DataPlane) bool {
	return dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
}

// offline returns the problem of something that is not connected, unless it stopped cleanly.
func offline(group string, reason musterv1.OfflineReason) (p problem, found bool) {
	status := "muster dp status -g " + group
	if reason == musterv1.OfflineReason_OFFLINE_REASON_REJECTED {
		return problem{failure, group, "rejected when connecting", remedy{status + " has the reason and the remedy.", "The list of data planes has the reason and the remedy.", dataPlanesPage}}, true
	}
	const check = "Check the process and its network. If it is gone for good, "
	return problem{failure, group, "lost", remedy{action: check + "run muster dp forget -g " + group + " ID.", inConsole: check + "choose Forget on its page."}},
		reason != musterv1.OfflineReason_OFFLINE_REASON_STOPPED
}

func (f *Facts) checkDataPlanes(out *findings) string {
	if f.Fleet == nil {
		out.add(failure, "", "Run muster doctor against another server.", "data planes, objects and secrets were not checked: %s", f.FleetError)
		return ""
	}
	planes, strangers, live := affected{}, affected{}, 0
	for _, dp := range f.Fleet.GetDataPlanes() {
		group := dp.GetGroup()
		if !connected(dp) {
			if p, found := offline(group, dp.GetOfflineReason()); found {
				planes.add(dp.GetId(), p)
			}
			continue
		}
		live++
		show := remedy{action: "Run muster dp show -g " + group + " ID.", inConsole: "Its page has the details."}
		if dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_STALE && dp.GetLag().AsDuration() >= staleAfter {
			planes.add(dp.GetId(), problem{failure, group, "without the current revision for more than " + span(staleAfter), show})
		}
		if i := slices.IndexFunc(dp.GetWarnings(), func(w string) bool { return w != node.PacedCertificates }); i >= 0 {
			planes.add(dp.GetId(), problem{warning, group, "with a warning: " + dp.GetWarnings()[i], show})
		}
	}
	for _, t := range f.Fleet.GetTurnedAway() {
		if f.admittedSince(t) {
			continue
		}
		strangers.add(cmp.Or(t.GetId(), t.GetAddress()), problem{warning, "", "refused at the xDS port within the last hour", remedy{"muster dp status -A has the reasons.", "The list of data planes has the reasons.", dataPlanesPage}})
	}
	f.offlineRelays().report(out, "relay")
	planes.report(out, dataPlaneNoun)
	strangers.report(out, "client")
	for _, s := range f.Fleet.GetShortfalls() {
		out.addRemedy(failure, s.GetGroup(), remedy{"Start more, or lower the minimum with muster group update --min-data-planes.", "Start more, or lower the minimum.", settingsPage},
			"%s connected, but the group requires %d", count(int(s.GetConnected()), "data plane"), s.GetMinDataPlanes())
	}
	return count(live, "data plane") + " connected, none lost"
}

// longestRetry exceeds the pause between the attempts of a refused client. gRPC's is the longest, up to 144 seconds.
const longestRetry = 3 * time.Minute

// admittedSince reports whether a client that is known only by its address has connected after its last refusal.
// Several clients may share the address, so the refusals must also have ceased.
func (f *Facts) admittedSince(t *musterv1.TurnedAway) bool {
	last := t.GetLastAt().AsTime()
	if t.GetId() != "" || f.Now.Sub(last) < longestRetry {
		return false
	}
	since := func(address string, at time.Time) bool {
		host, err := netip.ParseAddrPort(address)
		return err == nil && host.Addr().String() == t.GetAddress() && at.After(last)
	}
	for _, relays := range f.Relays { // with the agents
		if slices.ContainsFunc(relays, func(r *musterv1.Relay) bool { return since(r.GetAddress(), r.GetConnectedAt().AsTime()) }) {
			return true
		}
	}
	return slices.ContainsFunc(f.RelayStates, func(r *musterv1.RelayState) bool { return since(r.GetAddress(), r.GetConnectedAt().AsTime()) }) ||
		slices.ContainsFunc(f.Fleet.GetDataPlanes(), func(dp *musterv1.DataPlane) bool { return since(dp.GetAddress(), dp.GetConnectedAt().AsTime()) })
}

// offlineRelays has each relay once, however many groups it serves.
func (f *Facts) offlineRelays() affected {
	type outage struct {
		id     string
		reason musterv1.OfflineReason
	}
	served := map[outage][]string{}
	for group, list := range f.Relays {
		for _, r := range list {
			if !r.GetConnected() && !r.GetAgent() {
				o := outage{r.GetId(), r.GetOfflineReason()}
				served[o] = append(served[o], group)
			}
		}
	}
	relays := affected{}
	for o, groups := range served {
		p, found := offline(groups[0], o.reason)
		if len(groups) > 1 {
			slices.Sort(groups)
			p, _ = offline("GROUP", o.reason)
			p.group, p.message = "", p.message+", in the groups "+some(groups)
		}
		if p.page == "" { // a relay has no page of its own
			p.inConsole = ""
		}
		if found {
			relays.add(o.id, p)
		}
	}
	return relays
}

// checkAddresses says who would be stranded if a server were removed. Data planes do not report the
// addresses that they were configured with, so it names those that cannot learn others.
func (f *Facts) checkAddresses(out *findings) string {
	fixed := map[string][]string{}
	for _, dp := range f.Fleet.GetDataPlanes() {
		learns := f.LearnAddresses && dp.GetLevel() != 0 // an embedded gateway
		if connected(dp) && dp.GetRelay() == "" && !learns {
			fixed[dp.GetServer()] = append(fixed[dp.GetServer()], dp.GetId())
		}
	}
	for _, list := range f.Relays {
		for _, r := range list {
			if r.GetConnected() && r.GetRelay() == "" && !f.LearnAddresses {
				fixed[r.GetServer()] = append(fixed[r.GetServer()], r.GetId())
			}
		}
	}
	for _, id := range f.unreachableRelays() {
		out.add(warning, "", "Set its xds_addr to an address that its data planes can reach, such as 0.0.0.0:7943.",
			"relay %s listens only on a loopback address, so other machines cannot connect to it", id)
	}
	for _, server := range slices.Sorted(maps.Keys(fixed)) {
		out.add(ok, "", "Before you remove the server, make sure that their configuration lists another one.",
			"connected to server %s, and limited to their configured addresses: %s", server, some(slices.Compact(slices.Sorted(slices.Values(fixed[server])))))
	}
	return "no connected data plane or relay depends on the address of one server"
}

// unreachableRelays returns the sorted IDs of the connected relays that listen on loopback. A relay that has
// a client is taken to be meant for its own machine.
func (f *Facts) unreachableRelays() []string {
	loopback, used := map[string]bool{}, map[string]bool{}
	for _, dp := range f.Fleet.GetDataPlanes() {
		used[dp.GetRelay()] = used[dp.GetRelay()] || connected(dp)
	}
	for _, r := range f.RelayStates {
		if r.GetConnected() {
			loopback[r.GetId()], used[r.GetRelay()] = loopback[r.GetId()] || r.GetLoopback(), true
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(loopback)), func(id string) bool { return !loopback[id] || used[id] })
}

func (f *Facts) checkObjects(out *findings) string {
	for _, r := range f.Fleet.GetCompileReports() {
		if f.awaitsUpgrade(r.GetGroup()) {
			continue // checkUpgrade has the objects
		}
		const fix = "Fix the object, roll back, or upgrade the server; "
		action := remedy{fix + "muster dp status -g " + r.GetGroup() + " has the reasons.", fix + "the page of the object or group has the reason.", historyPage}
		if r.GetWithheld() != "" {
			out.addRemedy(failure, r.GetGroup(), action, "revision %d is withheld", r.GetRevision()) // the reason may quote an object
			continue
		}
		var names []string
		var keys []*musterv1.ResourceKey
		for _, fault := range r.GetFaults()[:min(len(r.GetFaults()), maxNames)] {
			names, keys = append(names, display.Title(fault.GetObject())), append(keys, objects(fault.GetObject())...)
		}
		out.addRemedy(failure, r.GetGroup(), action, "%s cannot be served as stored: %s", count(int(r.GetTotal()), "object"), strings.Join(names, ", ")).Objects = keys
	}
	refusing, refused := affected{}, map[problem][]*musterv1.ResourceKey{}
	for _, dp := range f.Fleet.GetDataPlanes() {
		for _, r := range dp.GetRefusals() {
			what := cmp.Or(r.GetResourceDisplayName(), r.GetResourceName())
			if len(r.GetObjects()) > 0 {
				what = display.Title(r.GetObjects()[0])
			}
			if connected(dp) {
				p := problem{
					failure, dp.GetGroup(), fmt.Sprintf("refused %s, of revision %d by %s", what, r.GetRevision(), cmp.Or(r.GetAuthor(), "an unknown author")),
					remedy{"muster dp status -g " + dp.GetGroup() + " has the error. Fix the object, or run muster rollback.", "The data plane's page has the error. Fix the object, or roll back.", historyPage},
				}
				refusing.add(dp.GetId(), p)
				refused[p] = r.GetObjects()[:min(len(r.GetObjects()), 1)]
			}
		}
	}
	for p, finding := range refusing.report(out, dataPlaneNoun) {
		finding.Objects = refused[p]
	}
	return "every object compiles, and no data plane refuses one"
}

func (f *Facts) checkSecrets(out *findings) string {
	for _, d := range f.Fleet.GetFailingDependencies() {
		since := span(f.Now.Sub(d.GetSince().AsTime()))
		switch d.GetKind() {
		case "secret":
			out.add(failure, d.GetGroup(), "Restore or correct the secret at its manager, or change the objects that use it.", "a secret of %s has been unusable for %s: %s", d.GetAddress(), since, d.GetCause())
		case "secret-manager":
			out.add(warning, d.GetGroup(), "Check the manager and the leader's access to it. Until then, rotations do not take effect.",
				"the secrets of %s have been stale for %s: %s", d.GetAddress(), since, d.GetCause())
		}
	}
	return "no lookup of a secret is failing"
}

func (f *Facts) checkDependencies(out *findings) string {
	action := func(group string) string {
		if group == "" {
			return "Check that service; the servers' logs have the cause."
		}
		return "Check that service; muster dp status -g " + group + " has the cause."
	}
	seen := map[[3]string]bool{} // each server reports its own
	for _, d := range f.Fleet.GetFailingDependencies() {
		if key := [3]string{d.GetGroup(), d.GetKind(), d.GetAddress()}; !seen[key] && d.GetKind() != "secret" && d.GetKind() != "secret-manager" {
			seen[key] = true
			out.add(warning, d.GetGroup(), action(d.GetGroup()), "%s %s is failing for a server", d.GetKind(), d.GetAddress())
		}
	}
	failing := affected{}
	for _, dp := range f.Fleet.GetDataPlanes() {
		for _, d := range dp.GetFailingDependencies() {
			if discovery.FailsWithRegistry(d, dp.GetFailingDependencies()) {
				continue // the services would crowd out their cause
			}
			if d.GetKind() == wire.FailingLog {
				failing.add(dp.GetId(), logProblem(dp.GetGroup(), d))
				continue
			}
			p := problem{warning, dp.GetGroup(), "cannot use " + d.GetKind() + " " + d.GetAddress(), remedy{action: action(dp.GetGroup()), inConsole: "Check that service; the data plane's page has the cause."}}
			if wire.IsOverload(d.GetKind()) {
				p.message = "reached the limit on " + d.GetAddress() + ", and shed load"
				p.action = "Add data planes, or raise the limit that muster dp status -g " + dp.GetGroup() + " names."
				p.inConsole = "Add data planes, or raise the limit that the data plane's page names."
			}
			if wire.IsOverload(d.GetKind()) && slices.ContainsFunc(dp.GetFailingDependencies(), isLogBuffer) {
				p.remedy = logBufferRemedy()
			}
			if d.GetKind() == codeconfig.DependencyKind {
				p.message = "reported errors of the Lua code " + d.GetAddress()
				p.action = "Correct the code, or revert it; muster dp status -g " + dp.GetGroup() + " has the line."
				p.inConsole = "Correct the code, or revert it; the data plane's page has the line."
			}
			if advice := discovery.Advice(d.GetKind()); advice != "" {
				p.action, p.inConsole = advice+" muster dp status -g "+dp.GetGroup()+" has the cause.", advice+" The data plane's page has the cause."
			}
			if d.GetKind() == discovery.ServiceKind {
				p.message = "cannot discover all nodes of " + d.GetAddress()
			}
			if d.GetKind() == discovery.ServiceKind && d.GetAddress() == discovery.OtherServices {
				p.message = "cannot discover all nodes of further services"
			}
			failing.add(dp.GetId(), p)
		}
	}
	failing.report(out, dataPlaneNoun)
	relays, named := affected{}, map[[3]string]bool{} // each once, however many groups it serves
	for _, group := range slices.Sorted(maps.Keys(f.Relays)) {
		for _, r := range f.Relays[group] {
			for _, d := range r.GetFailingDependencies() {
				if key := [3]string{r.GetId(), d.GetKind(), d.GetAddress()}; !named[key] {
					named[key] = true
					relays.add(r.GetId(), problem{warning, group, "cannot use " + d.GetKind() + " " + d.GetAddress(), remedy{action: action(group)}})
				}
			}
		}
	}
	relays.report(out, "relay")
	return "no external service is reported as failing"
}

// costs returns the groups, those with the most compile time first.
func (f *Facts) costs() []*musterv1.GroupCost {
	return slices.SortedFunc(slices.Values(f.Costs), func(a, b *musterv1.GroupCost) int {
		return cmp.Or(cmp.Compare(b.GetCompileTime().AsDuration(), a.GetCompileTime().AsDuration()), cmp.Compare(a.GetGroup(), b.GetGroup()))
	})
}

func checkCosts(out *findings, costs []*musterv1.GroupCost) string {
	for _, c := range costs {
		if size, limit := c.GetCompiledBytes(), c.GetCompiledLimitBytes(); limit > 0 && size > limit/5*4 {
			out.add(warning, c.GetGroup(), "Split the group, or raise its limit with muster group quota.",
				"the compiled size is %s; writes are refused above %s", humanize.IBytes(size), humanize.IBytes(limit))
		}
	}
	return "no group is close to its limit on the compiled size"
}
