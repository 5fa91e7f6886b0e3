package quorum

import (
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxTolerance bounds the search, whose cost is exponential. Eleven voters reach it.
const maxTolerance = 5

// Assess returns the quorum of a cluster, given all of its servers.
func Assess(peers []*musterv1.Peer) *musterv1.Quorum {
	c := newCluster(peers)
	q := &musterv1.Quorum{LeaderId: c.leader.GetId()}
	for _, p := range peers {
		if p.GetVoter() && Runs(p) && p.GetLinks() == nil && c.majority > 1 {
			q.UnknownVoters = append(q.UnknownVoters, p.GetId())
		}
	}
	for c.leader != nil && q.Tolerance < maxTolerance && c.survivesAny(int(q.Tolerance)+1, c.fit, 0) {
		q.Tolerance++
	}
	return q
}

// MayStop reports whether writes are certain to continue without a server.
func MayStop(peers []*musterv1.Peer, id string) bool {
	c := newCluster(peers)
	return c.leader != nil && c.survives(slices.DeleteFunc(c.fit, func(p *musterv1.Peer) bool { return p.GetId() == id }))
}

// Runs reports whether a server has responded, directly or through another.
func Runs(p *musterv1.Peer) bool { return p.GetReachable() || p.GetRelayedBy() != "" }

// Fit reports whether a server is known to be able to store writes and to lead.
func Fit(p *musterv1.Peer) bool { return Runs(p) && p.GetReady() && !p.GetDiskFull() }

// Cuts returns the running servers to which a server cannot connect, in the order of peers.
func Cuts(peers []*musterv1.Peer, from *musterv1.Peer) (ids []string) {
	for _, to := range peers {
		if Runs(to) && fails(from, to) {
			ids = append(ids, to.GetId())
		}
	}
	return ids
}

// connects and fails are both false for a connection that is unknown.
func connects(from, to *musterv1.Peer) bool {
	return from == to || slices.Contains(from.GetLinks().GetReached(), to.GetId())
}

func fails(from, to *musterv1.Peer) bool {
	// Even a server that reports no connections shows its own by whom it lists as reachable.
	return slices.Contains(from.GetLinks().GetUnreached(), to.GetId()) || (from.GetSelf() && !to.GetReachable())
}

// cluster is what matters for a quorum.
type cluster struct {
	majority int
	fit      []*musterv1.Peer // voters only
	leader   *musterv1.Peer   // nil unless one with a quorum has responded
}

func newCluster(peers []*musterv1.Peer) cluster {
	voters := slices.DeleteFunc(slices.Clone(peers), func(p *musterv1.Peer) bool { return !p.GetVoter() })
	c := cluster{majority: len(voters)/2 + 1}
	for _, p := range voters {
		if Fit(p) {
			c.fit = append(c.fit, p)
		}
		// A leader that has lost its majority steps down within its lease, so an unknown connection is no reason for doubt.
		if Runs(p) && p.GetRole() == "leader" && count(voters, func(to *musterv1.Peer) bool { return !fails(p, to) }) >= c.majority {
			c.leader = p
		}
	}
	return c
}

// survivesAny reports whether writes continue after the loss of any n of some voters, from an index on.
func (c cluster) survivesAny(n int, voters []*musterv1.Peer, from int) bool {
	if len(voters)-n < c.majority {
		return false
	}
	if n == 0 {
		return c.survives(voters)
	}
	for i := from; i < len(voters); i++ {
		if !c.survivesAny(n-1, slices.Concat(voters[:i], voters[i+1:]), i) {
			return false
		}
	}
	return true
}

// survives reports whether some voters are certain to keep or elect a leader, whichever of them have the longest logs.
func (c cluster) survives(voters []*musterv1.Peer) bool {
	if slices.Contains(voters, c.leader) && c.reachesMajority(c.leader, voters) {
		return true
	}
	for len(voters) > 0 {
		i := slices.IndexFunc(voters, func(p *musterv1.Peer) bool { return !c.reachesMajority(p, voters) })
		if i < 0 {
			return true
		}
		// This voter cannot win, and with the longest log it votes for none of the others.
		voters = slices.Concat(voters[:i], voters[i+1:])
	}
	return false
}

func (c cluster) reachesMajority(from *musterv1.Peer, voters []*musterv1.Peer) bool {
	return count(voters, func(to *musterv1.Peer) bool { return connects(from, to) }) >= c.majority
}

func count(peers []*musterv1.Peer, match func(*musterv1.Peer) bool) (n int) {
	for _, p := range peers {
		if match(p) {
			n++
		}
	}
	return n
}
