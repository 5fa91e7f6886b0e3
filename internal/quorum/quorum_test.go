package quorum_test

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/quorum"
	"github.com/musterhq/muster/internal/testseed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// layout is a cluster whose servers have one letter each, and which a leads.
type layout struct {
	voters, nonVoters string
	cuts              string // "b>c" is one-way, "b-c" both ways
	down, old, unfit  string
}

func (l layout) cut(from, to string) bool {
	return strings.Contains(l.cuts, from+">"+to) || strings.Contains(l.cuts, from+"-"+to) || strings.Contains(l.cuts, to+"-"+from)
}

func (l layout) peers() (peers []*musterv1.Peer) {
	ids := strings.Split(l.voters+l.nonVoters, "")
	for _, id := range ids {
		p := &musterv1.Peer{Id: id, Voter: strings.Contains(l.voters, id)}
		peers = append(peers, p)
		if strings.Contains(l.down, id) {
			continue
		}
		p.Reachable, p.Ready, p.Role = true, !strings.Contains(l.unfit, id), "follower"
		if id == "a" {
			p.Role = "leader"
		}
		if strings.Contains(l.old, id) {
			continue
		}
		p.Links = &musterv1.PeerLinks{}
		for _, to := range ids {
			switch {
			case to == id:
			case l.cut(id, to) || strings.Contains(l.down, to):
				p.Links.Unreached = append(p.Links.Unreached, to)
			default:
				p.Links.Reached = append(p.Links.Reached, to)
			}
		}
	}
	return peers
}

func TestAssess(t *testing.T) {
	const noQuorum = -1
	for name, c := range map[string]struct {
		layout
		tolerance        int
		mayStop, unknown string
	}{
		"one":                          {layout{voters: "a"}, 0, "", ""},
		"an older one":                 {layout{voters: "a", old: "a"}, 0, "", ""},
		"two":                          {layout{voters: "ab"}, 0, "", ""},
		"three":                        {layout{voters: "abc"}, 1, "abc", ""},
		"four":                         {layout{voters: "abcd"}, 1, "abcd", ""},
		"seven":                        {layout{voters: "abcdefg"}, 3, "abcdefg", ""},
		"more than the search covers":  {layout{voters: "abcdefghijklm"}, 5, "abcdefghijklm", ""},
		"one is down":                  {layout{voters: "abc", down: "c"}, 0, "c", ""},
		"one is not ready":             {layout{voters: "abc", unfit: "c"}, 0, "c", ""},
		"the leader is down":           {layout{voters: "abc", down: "a"}, noQuorum, "", ""},
		"the leader is alone":          {layout{voters: "abc", cuts: "a>b a>c"}, noQuorum, "", ""},
		"a cut between followers":      {layout{voters: "abc", cuts: "b-c"}, 0, "bc", ""},
		"the same one way":             {layout{voters: "abc", cuts: "b>c"}, 0, "bc", ""},
		"the leader misses a follower": {layout{voters: "abc", cuts: "a>c"}, 0, "ac", ""},
		"a follower misses the leader": {layout{voters: "abc", cuts: "c>a"}, 1, "abc", ""},
		"a star":                       {layout{voters: "abcde", cuts: "b-c b-d b-e c-d c-e d-e"}, 0, "bcde", ""},
		"one cut among five":           {layout{voters: "abcde", cuts: "b-c"}, 1, "abcde", ""},
		"one reaches only the leader":  {layout{voters: "abcde", cuts: "b-c b-d b-e"}, 1, "abcde", ""},
		"one cut among seven":          {layout{voters: "abcdefg", cuts: "b-c"}, 2, "abcdefg", ""},
		"non-voters do not help":       {layout{voters: "abc", nonVoters: "yz", cuts: "b-c"}, 0, "bcyz", ""},
		"non-voters do no harm":        {layout{voters: "abc", nonVoters: "yz", cuts: "b-z", down: "y", old: "z"}, 1, "abcyz", ""},
		"an older follower":            {layout{voters: "abc", old: "c"}, 0, "bc", "c"},
		"an older leader":              {layout{voters: "abc", old: "a"}, 0, "a", "a"},
		"an older one among five":      {layout{voters: "abcde", old: "e"}, 1, "abcde", "e"},
	} {
		peers := c.peers()
		q, mayStop := quorum.Assess(peers), ""
		tolerance := int(q.GetTolerance())
		if q.GetLeaderId() == "" {
			tolerance = noQuorum
		}
		for _, p := range peers {
			if quorum.MayStop(peers, p.GetId()) {
				mayStop += p.GetId()
			}
		}
		if unknown := strings.Join(q.GetUnknownVoters(), ""); tolerance != c.tolerance || mayStop != c.mayStop || unknown != c.unknown {
			t.Errorf("%s: tolerance %d, may stop %q, unknown %q; want %d, %q, %q", name, tolerance, mayStop, unknown, c.tolerance, c.mayStop, c.unknown)
		}
	}
}

func TestCuts_LeaveOutServersThatAreDownOrUnknown(t *testing.T) {
	peers := layout{voters: "abcde", cuts: "b>c b-e", down: "d", old: "e"}.peers()
	for i, want := range []string{"", "ce", "", "", ""} {
		if got := strings.Join(quorum.Cuts(peers, peers[i]), ""); got != want {
			t.Errorf("%s cannot connect to %q, want %q", peers[i].GetId(), got, want)
		}
	}
}

// alwaysElects tries every order of the logs' lengths, given the beginning of one, shortest first.
func (l layout) alwaysElects(shorter, rest []string) bool {
	for i, candidate := range rest {
		votes := 1
		for _, voter := range shorter {
			if !l.cut(candidate, voter) {
				votes++
			}
		}
		if votes <= len(l.voters)/2 && !l.alwaysElects(append(slices.Clone(shorter), candidate), slices.Concat(rest[:i], rest[i+1:])) {
			return false
		}
	}
	return len(rest) > 0
}

// modelTolerance tries every set of lost voters. It knows all connections, also those of older servers.
func (l layout) modelTolerance() int {
	tolerance := len(l.voters)
	for lost := range uint(1) << len(l.voters) {
		var left []string
		followers := 0
		for i, id := range strings.Split(l.voters, "") {
			if lost&(1<<i) != 0 || strings.Contains(l.down+l.unfit, id) {
				continue
			}
			left = append(left, id)
			if !l.cut("a", id) {
				followers++
			}
		}
		leaderStays := slices.Contains(left, "a") && followers > len(l.voters)/2
		if !leaderStays && !l.alwaysElects(nil, left) {
			tolerance = min(tolerance, bits.OnesCount(lost)-1)
		}
	}
	return max(tolerance, 0)
}

func TestAssess_AgreesWithABruteForceModel(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Value(), 0))
	some := func(ids string) (chosen string) {
		for _, id := range ids {
			if random.IntN(15) == 0 {
				chosen += string(id)
			}
		}
		return chosen
	}
	for range 1000 {
		l := layout{voters: "abcdefg"[:1+random.IntN(7)], nonVoters: "yz"[:random.IntN(3)]}
		all, share := l.voters+l.nonVoters, random.Float64()*random.Float64()/2
		l.down, l.old, l.unfit = some(all), some(all), some(all)
		for _, from := range all {
			for _, to := range all {
				if from != to && random.Float64() < share {
					l.cuts += " " + string([]rune{from, []rune(">-")[random.IntN(2)], to})
				}
			}
		}
		q := quorum.Assess(l.peers())
		got, want := int(q.GetTolerance()), l.modelTolerance()
		exact := q.GetLeaderId() != "" && len(q.GetUnknownVoters()) == 0
		if got > want || (exact && got != want) {
			t.Fatalf("%+v: got %v, want a tolerance of %d", l, q, want)
		}
	}
}
