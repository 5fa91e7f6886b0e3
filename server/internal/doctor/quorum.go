package doctor

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/quorum"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func (f *Facts) peers() (peers []*musterv1.Peer) {
	for _, s := range f.Servers {
		peers = append(peers, s.Peer)
	}
	return peers
}

// voterState counts the voters and those that run, and describes them with everything that lowers the tolerance.
func voterState(peers []*musterv1.Peer) (voters, running int, text string) {
	var faults []string
	for _, p := range peers {
		if !p.GetVoter() {
			continue
		}
		voters++
		if !quorum.Runs(p) {
			continue
		}
		running++
		if cuts := quorum.Cuts(peers, p); len(cuts) > 0 {
			faults = append(faults, p.GetId()+" cannot connect to "+strings.Join(cuts, " or "))
		}
		if !p.GetReady() {
			faults = append(faults, p.GetId()+" is not ready")
		} else if p.GetDiskFull() {
			faults = append(faults, p.GetId()+" has a full disk")
		}
	}
	text = fmt.Sprintf("%d of %s reachable", running, count(voters, "voter"))
	if len(faults) > 0 {
		text += ", but " + some(faults)
	}
	return voters, running, text
}

// checkQuorum says "tolerates N failures" only of a tolerance that is certain. Programs read that phrase.
func (f *Facts) checkQuorum(out *findings) string {
	peers := f.peers()
	q := quorum.Assess(peers)
	voters, running, state := voterState(peers)
	tolerance, best := int(q.GetTolerance()), (voters-1)/2
	summary := fmt.Sprintf("%s leads, %s; tolerates %s", q.GetLeaderId(), state, count(tolerance, "failure"))
	const (
		repair  = "Fix what the checks servers and disks found before you restart a server."
		upgrade = "Finish the upgrade if those servers are older; otherwise check their load and network. " +
			"Until then, before each restart, run muster cluster peers against every server: each must list all as READY."
	)
	unknown := "no report of the connections of " + some(q.GetUnknownVoters())
	incomplete := len(q.GetUnknownVoters()) > 0 && tolerance < best
	switch {
	case voters == 0:
		out.add(failure, "", "Check its setting servers; muster cluster peers shows its attempts.", "the responding server is not in a cluster")
	case q.GetLeaderId() == "":
		out.add(failure, "", "Ask another server, in case only this one is cut off. Start the missing servers. If they are lost, see "+
			manual.URL("docs/on-call/recovery.md#recovering-from-quorum-loss"), "no quorum or no leader, so writes fail: %s", state)
	case incomplete && tolerance == 0:
		out.add(warning, "", upgrade, "%s leads, %s; the failure tolerance is unknown: %s", q.GetLeaderId(), state, unknown)
	case incomplete:
		out.add(warning, "", upgrade, "%s, and perhaps more: %s", summary, unknown)
	case running < voters && running == voters/2+1:
		out.add(warning, "", "Start or replace the missing servers before you restart another one.", "one more failure stops writes: %s", state)
	case tolerance < running-(voters/2+1):
		out.add(warning, "", repair, "%s", summary)
	case voters%2 == 0:
		out.add(warning, "", "Add or remove one server.", "%d voters tolerate no more failures than %d", voters, voters-1)
	}
	return summary
}

// checkLinks names the running servers to which each server cannot connect.
func (f *Facts) checkLinks(out *findings) {
	peers := f.peers()
	for _, p := range peers {
		if cuts := quorum.Cuts(peers, p); len(cuts) > 0 {
			out.add(failure, "", "Let every server connect to every other's Raft port: check firewalls, names and certificates.",
				"server %s cannot connect to %s", p.GetId(), strings.Join(cuts, " or "))
		}
	}
}
