package doctor_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/doctor"
)

// surveyed returns healthy servers of one letter each, with a as the leader, as one of them finds them. The cut "bc"
// keeps b from connecting to c.
func surveyed(ids, asked string, cuts ...string) *doctor.Facts {
	f := healthy()
	report := f.Servers[0].Report
	f.Servers = nil
	for id := range strings.SplitSeq(ids, "") {
		s := doctor.Server{Report: report, Asked: f.Now, Answered: f.Now, Peer: &musterv1.Peer{
			Id: id, Self: id == asked, Role: "follower", Voter: true, Reachable: true, Ready: true, Version: "1", Level: uint32(release.Current), Links: &musterv1.PeerLinks{},
		}}
		if id == "a" {
			s.Leader, s.Role = !slices.Contains(cuts, "a"+asked), "leader"
		}
		if slices.Contains(cuts, asked+id) {
			s.Reachable, s.RelayedBy, s.Report = false, "another", nil
		}
		for to := range strings.SplitSeq(ids, "") {
			if slices.Contains(cuts, id+to) {
				s.Links.Unreached = append(s.Links.Unreached, to)
			} else if to != id {
				s.Links.Reached = append(s.Links.Reached, to)
			}
		}
		f.Servers = append(f.Servers, s)
	}
	return f
}

func TestDiagnose_ReportsTheClusterAndNotOneServersView(t *testing.T) {
	older := func(f *doctor.Facts) *doctor.Facts {
		f.Servers[2].Links = nil
		return f
	}
	followersApart := []string{
		"FAILURE servers: server b cannot connect to c", "FAILURE servers: server c cannot connect to b",
		"WARNING quorum: a leads, 3 of 3 voters reachable, but b cannot connect to c, c cannot connect to b; tolerates 0 failures",
	}
	for name, c := range map[string]struct {
		facts *doctor.Facts
		want  []string
	}{
		"healthy":                    {surveyed("abcde", "b"), nil},
		"a cut, at the leader":       {surveyed("abc", "a", "bc", "cb"), followersApart},
		"a cut, at one of its sides": {surveyed("abc", "b", "bc", "cb"), followersApart},
		"at a server that reaches only the leader": {surveyed("abcde", "b", "bc", "bd", "be"), []string{
			"FAILURE servers: server b cannot connect to c or d or e",
			"WARNING quorum: a leads, 5 of 5 voters reachable, but b cannot connect to c or d or e; tolerates 1 failure",
		}},
		"at a server that is cut from the leader": {surveyed("abc", "b", "ab", "ba"), []string{
			"FAILURE servers: server a cannot connect to b", "FAILURE servers: server b cannot connect to a",
			"WARNING quorum: a leads, 3 of 3 voters reachable, but a cannot connect to b, b cannot connect to a; tolerates 0 failures",
		}},
		"an older server among three": {older(surveyed("abc", "a")), []string{
			"WARNING quorum: a leads, 3 of 3 voters reachable; the failure tolerance is unknown: no report of the connections of c",
		}},
		"an older server among five": {older(surveyed("abcde", "a")), []string{
			"WARNING quorum: a leads, 5 of 5 voters reachable; tolerates 1 failure, and perhaps more: no report of the connections of c",
		}},
	} {
		if got := actionable(t, c.facts); !slices.Equal(got, c.want) {
			t.Errorf("%s:\n%s\nwant\n%s", name, strings.Join(got, "\n"), strings.Join(c.want, "\n"))
		}
	}
}
