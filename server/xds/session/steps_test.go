package session

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// steppingEnvoy is a client of a group that the real compiler compiles.
type steppingEnvoy struct {
	t       *testing.T
	now     time.Time
	snap    *snapshot.Snapshot
	session *Session
	has     map[string]map[string]*snapshot.Resource // by type and name
	// refuses is a part of the names that it refuses, and silent a type that it does not answer.
	refuses, silent string
	// check is called after each response that it accepts.
	check  func()
	synced wire.Version
}

func newSteppingEnvoy(t *testing.T, file string) *steppingEnvoy {
	e := &steppingEnvoy{t: t, now: time.Unix(1e9, 0), snap: snapshot.Empty("g", 1), has: map[string]map[string]*snapshot.Resource{}, check: func() {}}
	e.compile(file)
	e.connect()
	return e
}

func (e *steppingEnvoy) must(err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

func (e *steppingEnvoy) compile(file string) {
	e.t.Helper()
	decoded, problems := resource.DecodeFile("f.yaml", []byte(file))
	if len(problems) > 0 {
		e.t.Fatal(problems)
	}
	st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	st, result := st.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: plan.New(decoded.Resources, nil, nil).Puts}}})
	e.must(result.Err)
	g, _ := st.Group("g")
	_, delta, _ := compile.Full(g.View())
	var all []snapshot.Upsert
	for _, r := range delta.Upsert {
		all = append(all, snapshot.Upsert{Key: r.Key, Body: r.Body, View: r.View})
	}
	e.snap = e.snap.Replace(wire.NewVersion(1, e.snap.Version().Revision+1), all)
}

func (e *steppingEnvoy) publish(file string) {
	e.t.Helper()
	e.compile(file)
	e.must(e.session.Update(e.now, e.snap))
	e.answer()
}

func (e *steppingEnvoy) request(r *discoveryv3.DeltaDiscoveryRequest) {
	e.t.Helper()
	encoded, err := proto.Marshal(r)
	e.must(err)
	parsed, err := ParseDelta(encoded)
	e.must(err)
	e.must(e.session.Request(e.now, &parsed))
}

func (e *steppingEnvoy) connect() {
	e.t.Helper()
	cfg := &Config{Encoder: snapshot.NewEncoder(snapshot.EncoderConfig{}), Timing: Timing{}.WithDefaults()}
	e.session = New(cfg, Client{Family: Envoy, Agent: "envoy/1.40.2", Delta: true, View: snapshot.View{Client: compile.ViewDelta, Envoy: true}}, e.now, e.snap)
	for _, typeURL := range []string{wire.ClusterType, wire.ExtensionConfigType, wire.RouteConfigurationType, wire.VirtualHostType} {
		names := map[string][]string{wire.ExtensionConfigType: {plugin.FewKeys, plugin.ConsumerHeadersFilter}, wire.RouteConfigurationType: {compile.RouteConfig}}
		r := &discoveryv3.DeltaDiscoveryRequest{TypeUrl: typeURL, ResourceNamesSubscribe: names[typeURL], InitialResourceVersions: map[string]string{}}
		for name, held := range e.has[typeURL] {
			r.InitialResourceVersions[name] = held.Version
		}
		e.request(r)
	}
	e.answer()
	e.wait(cfg.Timing.Settle)
}

func (e *steppingEnvoy) wait(d time.Duration) {
	e.t.Helper()
	e.now = e.now.Add(d)
	e.must(e.session.Tick(e.now))
	e.answer()
}

// answer answers responses until there are no more.
func (e *steppingEnvoy) answer() {
	e.t.Helper()
	for effects := e.session.Effects(); len(effects) > 0; effects = append(effects[1:], e.session.Effects()...) {
		effect, typeURL := effects[0], effects[0].Sent.TypeURL
		e.synced = e.synced.Max(effect.Synced)
		if effect.Frame == nil || typeURL == e.silent {
			continue
		}
		r := &discoveryv3.DeltaDiscoveryRequest{TypeUrl: typeURL, ResponseNonce: string(appendNonce(nil, effect.Nonce))}
		if slices.ContainsFunc(effect.Frame.Upserts, e.refusal) {
			r.ErrorDetail = &rpcstatus.Status{Message: "refused"}
		} else {
			e.accept(typeURL, effect.Frame)
		}
		e.request(r)
	}
}

func (e *steppingEnvoy) refusal(r *snapshot.Resource) bool {
	return e.refuses != "" && strings.Contains(r.Name, e.refuses) && !slices.Equal(r.Body, wire.ClosedVirtualHost(r.Body))
}

func (e *steppingEnvoy) accept(typeURL string, f *snapshot.Frame) {
	if e.has[typeURL] == nil {
		e.has[typeURL] = map[string]*snapshot.Resource{}
	}
	for _, r := range f.Upserts {
		e.has[typeURL][r.Name] = r
	}
	for _, name := range f.Removed {
		delete(e.has[typeURL], name)
	}
	e.check()
}

func (e *steppingEnvoy) mentions(typeURL, name, text string) bool {
	r := e.has[typeURL][name]
	return r != nil && strings.Contains(string(r.Body), text)
}

func (e *steppingEnvoy) knowsBob() bool {
	return e.mentions(wire.ExtensionConfigType, plugin.FewKeys, "key-of-bob")
}

const (
	shopRoute = `{id: shop, host: shop.test, uri: /*, upstream: {nodes: {"10.0.0.1:80": 1}}, plugins: {key-auth: {}%s}}`
	newRoute  = `{id: new, host: new.test, uri: /*, upstream: {nodes: {"10.0.0.2:80": 1}}}`
	annAlone  = ", consumer-restriction: {whitelist: [ann]}"
	withBob   = "\nconsumers: [{username: bob, plugins: {key-auth: {key: key-of-bob}}}]"
	shopHost  = "muster/shop.test|"
)

func shop(plugins string, more ...string) string {
	return "routes: [" + strings.Join(append(more, fmt.Sprintf(shopRoute, plugins)), ", ") + "]"
}

func TestSteps_ARefusedRestrictionWithholdsTheNewKey(t *testing.T) {
	e := newSteppingEnvoy(t, shop(""))
	e.refuses = shopHost
	e.publish(shop(annAlone) + withBob)
	for range 10 {
		e.wait(time.Minute)
	}
	if e.knowsBob() || e.synced == e.snap.Version() {
		t.Errorf("with the old route, it has the key: %t, and is synced at %v", e.knowsBob(), e.synced)
	}
	e.refuses = ""
	e.wait(maxBackoff)
	if !e.knowsBob() || e.synced != e.snap.Version() {
		t.Errorf("with the new route, it has the key: %t, and is synced at %v", e.knowsBob(), e.synced)
	}
}

func TestSteps_ARefusedNewHostWithholdsNoKey(t *testing.T) {
	e := newSteppingEnvoy(t, shop(""))
	e.refuses = "new.test"
	e.publish(shop("", newRoute))
	e.publish(shop("", newRoute) + withBob)
	if !e.knowsBob() {
		t.Error("the key is withheld, although the refused host is closed")
	}
}

func TestSteps_TheWaitForClustersOpensNothing(t *testing.T) {
	e := newSteppingEnvoy(t, shop(annAlone)+withBob)
	e.compile(shop("", newRoute)) // while it is away
	e.silent, e.refuses = wire.ClusterType, plugin.FewKeys
	open := func() bool {
		return e.mentions(wire.VirtualHostType, shopHost, "route/shop") && !e.mentions(wire.VirtualHostType, shopHost, "consumer-restriction")
	}
	e.check = func() {
		if open() && e.knowsBob() {
			t.Error("it has the old key beside the new route")
		}
	}
	e.connect()
	e.wait(Timing{}.WithDefaults().Gate)
	e.refuses = ""
	e.wait(time.Minute)
	if !open() {
		t.Error("the revision has not arrived")
	}
}

func TestSteps_ARefusedHostCanBeRemoved(t *testing.T) {
	e := newSteppingEnvoy(t, shop(""))
	e.refuses = shopHost
	e.publish(shop(annAlone))
	e.publish("routes: []")
	if e.has[wire.VirtualHostType][shopHost] != nil || e.synced != e.snap.Version() {
		t.Errorf("it has the host, or is synced only at %v", e.synced)
	}
}
