package fleet

import (
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/expiry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

const day = 24 * time.Hour

// certificate returns one that the CA with a key id issues now.
func certificate(c *clock, ca string, life time.Duration) *x509.Certificate {
	return &x509.Certificate{NotBefore: c.at, NotAfter: c.at.Add(life), AuthorityKeyId: []byte(ca)}
}

// testAgent drives the stream of an agent with its Envoy.
type testAgent struct {
	r         *Registry
	group, id string
	number    uint64
	replaced  <-chan struct{}
}

func connectAgent(r *Registry, c *clock, group, id string) *testAgent {
	a := &testAgent{r: r, group: group, id: id}
	a.number, a.replaced = r.RelayConnected(&musterv1.RelayState{
		Id: id, Agent: true, Scope: group, Address: "10.0.0.1:4711", Certificate: Presented(certificate(c, "old", 30*day), c.at),
	})
	a.report(&musterv1.RelayState{}, &musterv1.DataPlane{
		Id: id, Group: group, State: synced, Epoch: 1, Revision: 1, Address: "127.0.0.1:9", LastSeen: stamp(c.at),
		Types: []*musterv1.TypeStatus{{TypeUrl: "t", AckedRevision: 1}},
	})
	return a
}

func (a *testAgent) report(self *musterv1.RelayState, planes ...*musterv1.DataPlane) {
	self.Id, self.Groups = a.id, []*musterv1.RelayedVersion{{Group: a.group, Epoch: 1, Revision: 1}}
	a.r.RelayReported(a.id, a.number, &musterv1.RelayReport{Relays: []*musterv1.RelayState{self}, DataPlanes: planes},
		func(group, node string) bool { return group == a.group && (node == "" || node == a.id) })
}

func (a *testAgent) stop() {
	a.report(&musterv1.RelayState{Stopped: true})
	a.r.RelayLeft(a.id, a.number)
}

// standings lists the data planes of group g as `id:reason`.
func standings(r *Registry) string {
	var all []string
	for _, p := range r.List("g", ListOptions{}) {
		all = append(all, p.GetId()+":"+strings.TrimPrefix(p.GetOfflineReason().String(), "OFFLINE_REASON_"))
	}
	return strings.ReplaceAll(strings.Join(all, " "), "UNSPECIFIED", "up")
}

// holders lists the holders as `group/id@CA`, with a minus if they are offline.
func holders(r *Registry) string {
	var all []string
	for _, h := range r.Holders() {
		text := fmt.Sprintf("%s/%s@%s", h.Group, h.ID, h.Certificate.GetAuthorityKeyId())
		if !h.Connected {
			text += "-"
		}
		all = append(all, text)
	}
	return strings.Join(all, " ")
}

func wantText(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %q, want %q", what, got, want)
	}
}

// forward reports the whole fleet of a relay upstream.
func forward(from, to *Registry, id string, number uint64) {
	planes, _, _ := from.Presence(0)
	self := &musterv1.RelayState{Id: id, Groups: []*musterv1.RelayedVersion{{Group: "g"}, {Group: "h"}}}
	to.RelayReported(id, number, &musterv1.RelayReport{DataPlanes: planes, Relays: append([]*musterv1.RelayState{self}, from.RelayStates()...)}, anything)
}

func TestAgents_SameIDInTwoGroups(t *testing.T) {
	p := newPair(t)
	below, above := p.a, p.b
	below.Published("h", rev(1))
	above.Published("h", rev(1))
	first, second := connectAgent(below, p.clock, "g", "gw"), connectAgent(below, p.clock, "h", "gw")
	select {
	case <-first.replaced:
		t.Fatal("an agent replaced that of another group")
	default:
	}
	second.stop()
	shared, _ := above.RelayJoined("gw", "", "") // the relay has that id, too
	forward(below, above, "gw", shared)
	for _, r := range []*Registry{below, above} {
		if dp := wantState(t, r, "gw", synced, 1); !dp.GetAgent() || dp.GetAddress() != "10.0.0.1:4711" {
			t.Errorf("the data plane lacks its agent's address: %v", dp)
		}
		if other := r.List("h", ListOptions{}); len(other) != 1 || other[0].GetOfflineReason() != reasonStopped {
			t.Errorf("in the other group: %v", other)
		}
	}
	wantText(t, "holders", holders(above), "/gw@ g/gw@old h/gw@old-")

	connectAgent(below, p.clock, "g", "gw")
	select {
	case <-first.replaced:
	default:
		t.Error("two streams of one agent are open")
	}
}

func TestOffline_StoppedLostAndRejectedDiffer(t *testing.T) {
	p := newPair(t)
	r := p.a
	connectAgent(r, p.clock, "g", "a-stopped").stop()
	killed := connectAgent(r, p.clock, "g", "a-lost")
	r.RelayLeft(killed.id, killed.number)
	d := connect(r, 1, "g-stopped")
	r.Stopped(d.s)
	d.disconnect()
	connect(r, 2, "g-lost").disconnect()
	connect(r, 3, "g-rejected").disconnect()
	wantText(t, "at once", standings(r), "a-lost:up a-stopped:STOPPED g-lost:LOST g-rejected:LOST g-stopped:STOPPED")

	p.clock.advance(agentLostAfter)
	for i, at := range []*Registry{p.a, p.a, p.b} {
		refuse := at.TurnedAway(slog.New(slog.DiscardHandler))
		who := &xds.Stream{Group: "g", Node: "g-rejected", Address: fmt.Sprintf("10.0.0.%d:1", i), Certificate: certificate(p.clock, "old", 0)}
		refuse(who, fmt.Errorf("expired, attempt %d", i))
		refuse(&xds.Stream{Group: "g", Node: "g-lost"}, errors.New("it only claims this id"))
	}
	p.report()
	p.b.MergePeerTurnedAway("a", p.a.TurnedAwayHere())
	wantText(t, "at another server", standings(p.b), "a-lost:LOST a-stopped:STOPPED g-lost:LOST g-rejected:REJECTED g-stopped:STOPPED")
	if all := p.b.TurnedAwayAnywhere(); len(all) != 2 || all[0].GetTimes() != 3 || all[1].GetTimes() != 3 {
		t.Errorf("each refused client must be listed once: %v", all)
	}
	if got := r.OfflineCounts()["g"]; got[reasonLost] != 2 || got[reasonStopped] != 2 || got[reasonRejected] != 1 {
		t.Errorf("counts = %v", got)
	}
	var last *musterv1.WaitResponse
	err := r.Wait(t.Context(), "g", WaitSpec{Version: rev(1), Percent: 100}, func(resp *musterv1.WaitResponse) error { last = resp; return nil })
	if err != nil || last.GetOffline() != 3 || last.GetStopped() != 2 {
		t.Errorf("wait: %v, %v", last, err)
	}

	connect(r, 4, "g-stopped").disconnect()
	if got := one(t, r, "g-stopped").GetOfflineReason(); got != reasonLost {
		t.Errorf("after a restart and a crash it is %s", got)
	}
}

func TestOffline_AgentStartsWithoutItsEnvoy(t *testing.T) {
	for _, server := range []string{"the same", "another"} {
		t.Run(server, func(t *testing.T) {
			p := newPair(t)
			connectAgent(p.a, p.clock, "g", "gw").stop()
			p.report()
			agent := &testAgent{r: p.a, group: "g", id: "gw"}
			if server == "another" {
				agent.r = p.b
			}
			want := func(when, standing string) {
				t.Helper()
				agent.r.Changes() // as its report loop does
				p.report()
				wantText(t, when, standings(p.b), standing)
			}
			p.clock.advance(time.Second)
			agent.number, _ = agent.r.RelayConnected(&musterv1.RelayState{Id: "gw", Agent: true, Scope: "g"})
			agent.report(&musterv1.RelayState{})
			want("while Envoy may still start", "gw:STOPPED")
			p.clock.advance(relayLostAfter)
			want("after that", "gw:LOST")
			agent.stop()
			want("after the agent has stopped", "gw:STOPPED")
		})
	}
}

func TestForgetOffline_AllServersAndAnyNumber(t *testing.T) {
	p := newPair(t)
	const many = 2 * forgottenLimit
	for i := range many {
		connectAgent(p.a, p.clock, "g", fmt.Sprint("old-", i)).stop()
	}
	connect(p.a, 1, "lost").disconnect()
	connect(p.a, 2, "up")
	exchange := func() {
		p.a.MergeForgotten(p.b.Forgotten())
		p.report()
		p.b.MergePeerRelays("a", p.a.RelayStates())
	}
	exchange()
	if n := p.b.ForgetOffline("g", true); n != many {
		t.Errorf("removed %d stopped ones, want %d", n, many)
	}
	exchange()
	wantText(t, "without the stopped", standings(p.a), "lost:LOST up:up")
	wantText(t, "holders", holders(p.a), "g/lost@- g/up@")
	if n := p.b.ForgetOffline("g", false); n != 1 {
		t.Errorf("removed %d offline ones, want 1", n)
	}
	p.clock.advance(time.Second)
	exchange()
	p.b.PeerLost("a")
	wantText(t, "lost after the removal", standings(p.b), "up:LOST")
	if n := p.b.Counts()["g"].Offline; n != 1 {
		t.Errorf("%d data planes of the lost server count as offline, want 1", n)
	}
}

func TestHolders_FollowRenewalsAndSurviveRestarts(t *testing.T) {
	p := newPair(t)
	r, c := p.a, p.clock
	renewed := expiry.Describe(certificate(c, "new", 30*day))
	connect(r, 1, "gateway", func(s *xds.Stream) { s.Certificate = certificate(c, "old", 30*day) })
	agent := connectAgent(r, c, "g", "agent")
	top, _ := r.RelayConnected(&musterv1.RelayState{Id: "top", Certificate: Presented(certificate(c, "old", 30*day), c.at)})
	r.RelayReported("top", top, &musterv1.RelayReport{Relays: []*musterv1.RelayState{
		{Id: "top"}, {Id: "site", Connected: true, LastSeen: stamp(c.at), Certificate: expiry.Describe(certificate(c, "old", 30*day))},
	}}, anything)
	wantText(t, "from the handshakes", holders(r), "/site@old /top@old g/agent@old g/gateway@old")

	c.advance(time.Second)
	r.Renewed("g", "gateway", renewed)
	agent.report(&musterv1.RelayState{Certificate: proto.CloneOf(renewed)})
	// The relay has restarted, and no longer knows the one below.
	r.RelayReported("top", top, &musterv1.RelayReport{Relays: []*musterv1.RelayState{{Id: "top", Certificate: proto.CloneOf(renewed)}}}, anything)
	wantText(t, "after renewals", holders(r), "/site@old- /top@new g/agent@new g/gateway@new")

	p.b.Import(r.Export())
	c.advance(20 * day)
	wantText(t, "from disk", holders(p.b), "/site@old- /top@new- g/agent@new- g/gateway@new-")
	c.advance(20 * day)
	wantText(t, "after their expiry", holders(p.b), "")
}

func TestOffline_AgentsAreBounded(t *testing.T) {
	r, c := newRegistry(t, func(c *Config) { c.RememberOffline = 8 })
	r.Published("g", rev(1))
	connect(r, 1, "lost").disconnect()
	for i := range 50 {
		c.advance(time.Second)
		connectAgent(r, c, "g", fmt.Sprint("pod-", i)).stop()
	}
	if planes, agents := len(r.List("g", ListOptions{})), len(r.Relays("g")); planes != 8 || agents != 8 {
		t.Errorf("%d data planes and %d agents are remembered, want 8", planes, agents)
	}
	one(t, r, "lost")
}

func TestRelays_NoneOfDeletedGroup(t *testing.T) {
	r, c := newRegistry(t)
	r.Created("g", c.at)
	connectAgent(r, c, "g", "gw").stop()
	wantText(t, "before", holders(r), "g/gw@old-")
	r.Dropped("g")
	c.advance(time.Second)
	r.Created("g", c.at)
	wantText(t, "in a later group with that id", holders(r), "")
	if all := r.Relays("g"); len(all) > 0 {
		t.Errorf("it lists %v", all)
	}
}

func TestWellFormed_KeepsTheAdmission(t *testing.T) {
	at := time.Unix(1000, 0)
	if c := wellFormed(&musterv1.ClientCertificate{NotBefore: stamp(at), NotAfter: stamp(at), AdmittedAt: stamp(at)}); !c.GetAdmittedAt().AsTime().Equal(at) {
		t.Errorf("got %v", c)
	}
}
