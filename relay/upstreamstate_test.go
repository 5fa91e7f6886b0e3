package relay

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"net"
	"slices"
	"testing"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/server"
)

func TestUpstreamKind(t *testing.T) {
	for name, c := range map[string]struct {
		events []func(*upstreamKind)
		want   upstreamState
	}{
		"nothing happened":                       {nil, upstreamUnknown},
		"groups are listed":                      {[]func(*upstreamKind){(*upstreamKind).listed}, upstreamMuster},
		"an answer without xDS":                  {[]func(*upstreamKind){(*upstreamKind).answered}, upstreamUnknown},
		"one denial":                             {[]func(*upstreamKind){(*upstreamKind).denied, (*upstreamKind).answered}, upstreamDoubtful},
		"two denials and no xDS":                 {[]func(*upstreamKind){(*upstreamKind).denied, (*upstreamKind).denied}, upstreamDoubtful},
		"two denials, then xDS":                  {[]func(*upstreamKind){(*upstreamKind).denied, (*upstreamKind).denied, (*upstreamKind).answered}, upstreamGeneric},
		"xDS, then the second denial":            {[]func(*upstreamKind){(*upstreamKind).denied, (*upstreamKind).answered, (*upstreamKind).denied}, upstreamGeneric},
		"it lists groups after all":              {[]func(*upstreamKind){(*upstreamKind).denied, (*upstreamKind).answered, (*upstreamKind).listed}, upstreamMuster},
		"evidence from before a muster upstream": {[]func(*upstreamKind){(*upstreamKind).denied, (*upstreamKind).answered, (*upstreamKind).listed, (*upstreamKind).denied, (*upstreamKind).denied}, upstreamDoubtful},
	} {
		var u upstreamKind
		for _, event := range c.events {
			event(&u)
		}
		if u.state != c.want {
			t.Errorf("%s: state %d, want %d", name, u.state, c.want)
		}
		if u.generic() != (c.want >= upstreamDoubtful) || u.known() != (c.want != upstreamUnknown) {
			t.Errorf("%s: generic %v, known %v", name, u.generic(), u.known())
		}
	}
}

func TestRelay_SubscribesToNewConfiguredGroupsOfAGenericUpstream(t *testing.T) {
	t.Parallel()
	f := newForeign(t, "SnapshotCache")
	f.set(f.foreignContent(1))
	dir := t.TempDir()
	start := func(groups ...string) *testRelay {
		return newRelay(t, "r", []string{f.addr}, func(cfg *Config) { cfg.DataDir, cfg.Groups = dir, groups })
	}
	r := start("edge")
	testwait.Until(t, "it is certain what the upstream is", func() bool { l, err := readList(dir); return err == nil && l.Foreign })
	r.stop(t)
	r = start("edge", "new")
	testwait.Until(t, "it follows both groups", func() bool { return len(r.groups.all()) == 2 })
}

// unimplemented is an upstream that knows no method: gRPC takes a load balancer that
// answers 404 for that, since it does not know its backends yet.
func unimplemented(t *testing.T) (addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := grpc.NewServer()
	run(t, "the upstream that knows nothing", func(ctx context.Context) error {
		defer context.AfterFunc(ctx, srv.Stop)()
		return srv.Serve(ln)
	})
	return ln.Addr().String()
}

func TestRelay_SwitchesFromAGenericToAMusterUpstream(t *testing.T) {
	t.Parallel()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for name, keys := range map[string][]ed25519.PublicKey{"whoever signed": nil, "only what is signed": {pub}} {
		t.Run(name, func(t *testing.T) {
			c := newCentre(t, func(cfg *server.Config) { cfg.ManifestKey = key })
			c.groupNamed("g-1", "edge")
			c.service("g-1", "s", 80)
			l := newLink(t, unimplemented(t))
			dir := t.TempDir()
			start := func() *testRelay {
				return newRelay(t, "r", []string{l.addr()}, func(cfg *Config) {
					cfg.DataDir, cfg.Groups, cfg.ManifestKeys = dir, []string{"edge"}, keys
				})
			}
			r := start()
			testwait.Until(t, "the relay takes the upstream for another control plane", r.groups.isGeneric)
			p := newPlane(t, "p", "edge", []string{r.addr()})
			l.to(c.addr())
			testwait.Until(t, "the relay knows better", func() bool { return slices.Equal(r.carries(), []string{"g-1"}) })
			testwait.Until(t, "the data plane is served", p.has("s"))
			revision := c.service("g-1", "t", 80)
			testwait.Until(t, "it gets whole revisions", p.at(revision))

			// So it is after a restart without an upstream.
			r.stop(t)
			l.set(true, false)
			r = start()
			testwait.Until(t, "the relay serves from its disk", func() bool { return slices.Equal(r.carries(), []string{"g-1"}) })
			if r.groups.isGeneric() {
				t.Error("it takes the upstream for another control plane again")
			}
		})
	}
}
