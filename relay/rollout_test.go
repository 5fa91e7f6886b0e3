package relay

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"slices"
	"sync"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/wire"
)

func canary(cfg *dataplane.Config) {
	cfg.Metadata = map[string]any{wire.MetadataLabels: map[string]any{"tier": "canary"}}
}

// stage starts a rollout to the canaries of the group edge, once n of them are known.
func (c *centre) stage(n int, r *musterv1.Resource) uint64 {
	c.t.Helper()
	testwait.Until(c.t, "the canaries are known", func() bool {
		return n == len(slices.DeleteFunc(c.planes("edge").GetDataPlanes(), func(p *musterv1.DataPlane) bool {
			return p.GetLabels()["tier"] != "canary" || !p.GetStageable() || p.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
		}))
	})
	resp, err := c.srv.Admin().Commit(c.as(), &musterv1.CommitRequest{
		Group: "edge", Rollout: "tier=canary:approve;lost=100%", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: r}}},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return resp.GetRevision()
}

func (c *centre) abort() uint64 {
	c.t.Helper()
	resp, err := c.srv.Admin().ChangeRollout(c.as(), &musterv1.ChangeRolloutRequest{Group: "edge", Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT})
	if err != nil {
		c.t.Fatal(err)
	}
	return resp.GetRevision()
}

func stagedService() *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
		Id: "staged", Name: "staged", Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 80}}},
	}}}
}

// onSide waits until the data plane has a revision, and checks whether it has stagedService.
func (p *plane) onSide(t *testing.T, name string, revision uint64, candidate bool) {
	t.Helper()
	testwait.Until(t, name+" has the revision", p.at(revision))
	if _, has := p.State().Get(wire.ClusterType, "service/staged"); has != candidate || p.State().Candidate() != candidate {
		t.Errorf("%s: has the staged cluster: %t; Candidate: %t; want %t", name, has, p.State().Candidate(), candidate)
	}
}

func TestRollout_SidesSurviveRestartsAndTheFallbackStore(t *testing.T) {
	t.Parallel()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signing := func(cfg *server.Config) { cfg.ManifestKey = key }
	c := newCentre(t, signing)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	ofRelays, ofGateway := s3(t), s3(t)
	upper := newRelay(t, "upper", []string{c.addr()}, func(cfg *Config) {
		cfg.FallbackStore, cfg.WriteFallbackStore = storeAt(t, ofRelays, pub), true
	})
	lowerDir, cacheDir := t.TempDir(), t.TempDir()
	onDisk := func(cfg *Config) { cfg.DataDir, cfg.ManifestKeys = lowerDir, []ed25519.PublicKey{pub} }
	cached := func(cfg *dataplane.Config) { cfg.CacheDir = cacheDir }
	lower := newRelay(t, "lower", []string{upper.addr()}, onDisk)
	direct := newPlane(t, "direct", "edge", []string{c.addr()}, canary, cached, func(cfg *dataplane.Config) { cfg.ManifestKeys = []ed25519.PublicKey{pub} })
	below, other := newPlane(t, "below", "edge", []string{lower.addr()}, canary), newPlane(t, "other", "edge", []string{lower.addr()})

	rev := c.stage(2, stagedService())
	direct.onSide(t, "direct", rev, true)
	below.onSide(t, "below", rev, true)
	other.onSide(t, "other", rev, false)
	rev = c.service("edge", "unrelated", 80)
	direct.onSide(t, "direct", rev, true)
	below.onSide(t, "below", rev, true)
	other.onSide(t, "other", rev, false)
	testwait.Until(t, "the relay has written the revision", func() bool { return valueOf(upper.metrics.fallback.revision.WithLabelValues("edge")) == float64(rev) })

	addr := c.addr()
	for _, r := range []*running{c.run, direct.run, below.run, other.run, lower.run, upper.run} {
		if err := r.stop(); err != nil {
			t.Fatal(err)
		}
	}
	away := newLink(t, addr)
	away.set(true, false)
	lower = newRelay(t, "lower", []string{away.addr()}, onDisk)
	reading := func(cfg *dataplane.Config) { cfg.FallbackStore = storeAt(t, ofRelays, pub) }
	for id, candidate := range map[string]bool{"below": true, "other": false} {
		for name, p := range map[string]*plane{
			"at a restarted relay":    newPlane(t, id, "edge", []string{lower.addr()}),
			"from the fallback store": newPlane(t, id, "edge", []string{away.addr()}, reading),
		} {
			p.onSide(t, id+" "+name, rev, candidate)
			if err := p.run.stop(); err != nil {
				t.Fatal(err)
			}
		}
	}

	// A member of the cohort comes back from its disk as a writer. It writes only the stable side, which
	// the server sends it at the same revision.
	writer := newPlane(t, "direct", "edge", []string{away.addr()}, cached, func(cfg *dataplane.Config) {
		cfg.FallbackStore, cfg.WriteFallbackStore = storeAt(t, ofGateway), true
	})
	writer.onSide(t, "from its disk", rev, true)
	c = centreIn(t, c.dir, addr, signing)
	away.set(false, false)
	store := storeAt(t, ofGateway)
	var kept []dataplane.KeptSnapshot
	testwait.Until(t, "the gateway has written", func() bool {
		kept, _ = store.Snapshots(t.Context(), "edge")
		return len(kept) > 0
	})
	written, err := store.Read(t.Context(), kept[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, has := written.Get(wire.ClusterType, "service/staged"); has || written.Revision() != rev {
		t.Errorf("the store has revision %d, with the candidate: %t", written.Revision(), has)
	}

	below = newPlane(t, "below", "edge", []string{lower.addr()}, canary)
	below.onSide(t, "after the server's restart", c.service("edge", "later", 80), true)
	below.onSide(t, "after the abort", c.abort(), false)
}

func TestRollout_AgentGivesPluginsTheSideOfItsDataPlane(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	rule := func(realm string) *musterv1.Resource {
		config := &structpb.Struct{Fields: map[string]*structpb.Value{"realm": structpb.NewStringValue(realm)}}
		return &musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: "signed", Plugins: map[string]*structpb.Struct{"hmac-auth": config}}}}
	}
	if _, err := c.srv.Admin().Commit(c.as(), &musterv1.CommitRequest{Group: "edge", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: rule("old-realm")}}}}); err != nil {
		t.Fatal(err)
	}
	agent := func(id string, change ...func(*dataplane.Config)) func(revision uint64, realm, not string) {
		var mu sync.Mutex
		secrets := map[string][]byte{}
		r := newRelay(t, id, []string{c.addr()}, func(cfg *Config) {
			cfg.OnSecret = func(name string, secret []byte) error {
				mu.Lock()
				defer mu.Unlock()
				secrets[name] = secret
				return nil
			}
		})
		p := newPlane(t, id, "edge", []string{r.addr()}, change...)
		return func(revision uint64, realm, not string) {
			t.Helper()
			testwait.Until(t, id+" has the revision", p.at(revision))
			mu.Lock()
			defer mu.Unlock()
			var all []byte
			for _, secret := range secrets {
				all = append(all, secret...)
			}
			if !bytes.Contains(all, []byte(realm)) || bytes.Contains(all, []byte(not)) {
				t.Errorf("revision %d: the plugins of %s do not have only %s", revision, id, realm)
			}
		}
	}
	member, other := agent("member", canary), agent("other")
	rev := c.stage(1, rule("new-realm"))
	member(rev, "new-realm", "old-realm")
	other(rev, "old-realm", "new-realm")
	rev = c.abort()
	member(rev, "old-realm", "new-realm")
	other(rev, "old-realm", "new-realm")
}

func TestRollout_LaggingRelayDoesNotUndoAnAbort(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	toBehind := newLink(t, c.addr())
	behind := newRelay(t, "behind", []string{toBehind.addr()})
	planes := []*stockPlane{
		newStockPlane(t, "delta", false, []string{"service/s"}, c.addr(), behind.addr()),
		newStockPlane(t, "sotw", true, []string{"service/s"}, c.addr(), behind.addr()),
	}
	all := func(staged bool) func() bool {
		return func() bool {
			return !slices.ContainsFunc(planes, func(p *stockPlane) bool {
				p.mu.Lock()
				defer p.mu.Unlock()
				return p.held[wire.ClusterType]["service/s"] == nil || (p.held[wire.ClusterType]["service/staged"] != nil) != staged
			})
		}
	}
	testwait.Until(t, "both are connected", all(false))
	resp, err := c.srv.Admin().Commit(c.as(), &musterv1.CommitRequest{
		Group: "edge", Rollout: "100%:approve", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: stagedService()}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "both have the candidate", all(true))
	testwait.Until(t, "so has the relay", func() bool { id, _ := behind.groups.hub.Side("edge", "delta"); return id == resp.GetRollout() })
	toBehind.set(true, false)
	aborted := c.abort()
	testwait.Until(t, "both have the stable side", all(false))
	for _, p := range planes {
		p.move(behind.addr())
		testwait.Until(t, p.id+" waits at the relay, ahead of it", func() bool {
			return slices.ContainsFunc(behind.fleet.List("edge", fleet.ListOptions{IDs: []string{p.id}}), func(dp *musterv1.DataPlane) bool { return dp.GetRevision() == aborted })
		})
		p.mu.Lock()
		if p.held[wire.ClusterType]["service/staged"] != nil || len(p.breach) > 0 {
			t.Errorf("%s got the candidate again, or: %v", p.id, p.breach)
		}
		p.mu.Unlock()
	}
}
