package cli

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/quorum"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// describeQuorum counts the servers, and how many more may fail before changes become impossible.
func describeQuorum(peers []*musterv1.Peer) string {
	var voters, running, others int
	for _, p := range peers {
		if !p.GetVoter() {
			others++
			continue
		}
		voters++
		if quorum.Runs(p) {
			running++
		}
	}
	if voters == 0 {
		return "none yet"
	}
	s := cmdline.Plural(voters, "voter")
	if running < voters {
		s += fmt.Sprintf(", %d reachable", running)
	}
	if others > 0 {
		s += fmt.Sprintf(", and %d non-voting", others)
	}
	switch q := quorum.Assess(peers); {
	case q.GetLeaderId() == "" && running <= voters/2:
		return s + "; NO QUORUM: changes are impossible"
	case q.GetLeaderId() == "":
		return s + "; NO LEADER responds"
	case len(q.GetUnknownVoters()) > 0 && q.GetTolerance() == 0:
		return s + "; the failure tolerance is unknown: " + unreported(q)
	case len(q.GetUnknownVoters()) > 0:
		return s + fmt.Sprintf("; at least %d may fail: %s", q.GetTolerance(), unreported(q))
	default:
		return s + fmt.Sprintf("; %d may fail", q.GetTolerance())
	}
}

func unreported(q *musterv1.Quorum) string {
	return "no report of the connections of " + strings.Join(q.GetUnknownVoters(), ", ")
}

// peerLinks says whether a server can connect to all others that run.
func peerLinks(t *cmdline.Table, peers []*musterv1.Peer, p *musterv1.Peer) string {
	switch cuts := quorum.Cuts(peers, p); {
	case len(cuts) > 0:
		return t.Paint(cmdline.Red, "CUT:"+strings.Join(cuts, ","))
	case !quorum.Runs(p):
		return "-"
	case p.GetLinks() == nil:
		return "unknown"
	}
	return "ok"
}

// explainLinks names the servers that cannot connect, and the tolerance that remains.
func explainLinks(a *cmdline.App, peers []*musterv1.Peer) {
	found := false
	for _, p := range peers {
		if cuts := quorum.Cuts(peers, p); len(cuts) > 0 {
			found = true
			a.Say("%s: it cannot connect to the Raft port of %s", p.GetId(), strings.Join(cuts, " or "))
		}
	}
	if found {
		a.Say("The cluster has %s.", describeQuorum(peers))
	}
}
