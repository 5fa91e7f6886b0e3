package snapshot

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// compiledAfter returns the snapshot of a group after each of several commits, which put resources.
func compiledAfter(t *testing.T, pair testcert.Pair, commits ...[]*musterv1.Resource) (snapshots []*Snapshot) {
	t.Helper()
	s := state.New()
	apply := func(cmd *musterv1.Command) {
		cmd.Time = timestamppb.Now()
		next, res := s.Apply(cmd)
		if res.Err != nil {
			t.Fatal(res.Err)
		}
		s = next
	}
	apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	for _, resources := range commits {
		commit := &musterv1.CommitCommand{Group: "g", Secrets: map[string]string{}}
		for _, r := range resources {
			commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
			for _, c := range claim.Of(r.GetSsl()) {
				commit.Secrets[c.Ref()] = claim.Secret{Source: claim.Issued, Cert: pair.Cert, Key: pair.Key}.Encode()
			}
		}
		apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
		g, _ := s.Group("g")
		_, delta, problems := compile.Full(g.View())
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		snapshots = append(snapshots, Empty("g", 1).Next(wire.NewVersion(1, g.Revision()), delta))
	}
	return snapshots
}

func TestSet_OnlyGainsCertificates(t *testing.T) {
	type resources = []*musterv1.Resource
	pair := testcert.New(t, time.Hour, "test", "*.test")
	ssl := func(id, names string, options ...func(*musterv1.Ssl)) resources {
		s := &musterv1.Ssl{Id: id, Snis: strings.Fields(names), Cert: pair.Cert, Key: pair.Key}
		for _, option := range options {
			option(s)
		}
		return resources{{Kind: &musterv1.Resource_Ssl{Ssl: s}}}
	}
	ca := func(s *musterv1.Ssl) { s.Client = &musterv1.SslClient{Ca: pair.Cert} }
	acme := func(s *musterv1.Ssl) { s.Acme, s.Cert, s.Key = "issuer", "", "" }
	tls13 := func(s *musterv1.Ssl) { s.SslProtocols = []string{"TLSv1.3"} }
	twoPairs := func(s *musterv1.Ssl) { s.Certs, s.Keys = []string{pair.Cert}, []string{pair.Key} }
	off := func(s *musterv1.Ssl) { s.Status = new(int32(0)) }
	proxies := resources{{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{TrustedProxies: &musterv1.TrustedProxies{Addresses: []string{"10.0.0.0/8"}}}}}}
	stream := func(id, sni string) resources {
		return resources{{Kind: &musterv1.Resource_StreamRoute{StreamRoute: &musterv1.StreamRoute{
			Id: id, Name: id, ServerPort: 9100, Sni: sni, Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 1}}},
		}}}}
	}
	base := slices.Concat(ssl("a", "a.test"), ssl("b", "b.test b2.test"), ssl("wild", "*.open.test"), ssl("guarded", "*.guarded.test", ca))
	fresh := ssl("c", "c.test")
	for _, c := range []struct {
		name           string
		before, change resources
		want           bool
	}{
		{"one more", nil, fresh, true},
		{"one more beside trusted proxies", proxies, fresh, true},
		{"one more beside a default", ssl("default", "*"), fresh, true},
		{"one below a wildcard", nil, ssl("c", "c.open.test"), true},
		{"a further name", nil, ssl("b", "b.test b2.test b3.test"), true},
		{"a further pair", nil, ssl("b", "b.test b2.test", twoPairs), true},
		{"a further pair of the oldest", nil, ssl("a", "a.test", twoPairs), true},
		{"one with ACME", nil, ssl("c", "c.test d.test", acme), true},
		{"a further ACME name", ssl("c", "d.test", acme), ssl("c", "c.test d.test", acme), true},
		{"another ACME name", ssl("c", "d.test", acme), ssl("c", "c.test", acme), false},
		{"a client CA", nil, ssl("c", "c.test", ca), false},
		{"a client CA for a known one", nil, slices.Concat(fresh, ssl("b", "b.test b2.test", ca)), false},
		{"the end of a client CA", nil, slices.Concat(fresh, ssl("guarded", "*.guarded.test")), false},
		{"a further name with a client CA", nil, ssl("guarded", "*.guarded.test g.test", ca), false},
		{"one below a wildcard with a client CA", nil, ssl("c", "deep.c.guarded.test"), false},
		{"stricter than its wildcard", ssl("d", "d.test", tls13), ssl("c", "c.open.test", tls13), false},
		{"stricter than the default", slices.Concat(ssl("default", "*"), ssl("d", "d.test", tls13)), ssl("c", "c.test", tls13), false},
		{"other protocols for a known one", nil, slices.Concat(fresh, ssl("b", "b.test b2.test", tls13)), false},
		{"a removal", nil, slices.Concat(fresh, ssl("b", "b.test b2.test", off)), false},
		{"the removal of a name", nil, slices.Concat(fresh, ssl("b", "b.test")), false},
		{"the removal of a pair", ssl("d", "d.test", twoPairs), slices.Concat(fresh, ssl("d", "d.test")), false},
		{"a name moves to a new one", nil, slices.Concat(ssl("b", "b.test"), ssl("c", "b2.test")), false},
		{"a setting", nil, slices.Concat(fresh, proxies), false},
		{"a listener", nil, slices.Concat(fresh, stream("s", "a.test")), false},
		{"a stream route", stream("s", "a.test"), slices.Concat(fresh, stream("t", "c.test")), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := compiledAfter(t, pair, slices.Concat(base, c.before), c.change)
			for _, view := range []View{{Envoy: true, InternalTLS: true}, {Envoy: true}} {
				from, to := s[0].Set(wire.ListenerType, view), s[1].Set(wire.ListenerType, view)
				if got := to.OnlyGainsCertificates(from); got != c.want {
					t.Errorf("internal listener %t: got %t", view.InternalTLS, got)
				}
				if from.OnlyGainsCertificates(to) {
					t.Errorf("internal listener %t: the reverse counts as a gain", view.InternalTLS)
				}
			}
		})
	}
}
