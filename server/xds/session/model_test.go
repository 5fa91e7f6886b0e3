package session

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// The model: a group that changes at random, and clients that answer responses at random,
// in the order of each type, and reconnect at random. The clock stands still, apart from
// the time that a new stream has to begin, so that no check can pass because of a time
// limit.
//
// Checked for every client at every step:
//   - no response has a name twice, or resources of another type, and in the
//     state-of-the-world protocol none is sent before the last is answered;
//   - no accepted resource is ever replaced by an earlier revision of it;
//   - a virtual host that the client accepted refers to a cluster that it has and
//     that has its endpoints, and to keys that the client was sent at the revision that
//     the host was made for;
//   - a client with a manifest holds exactly a revision when its manifest comes;
//   - a client that is reported as synced up to a revision holds what has not changed since.
//
// When everything is answered, the client holds what the group has, except bad resources:
// of those it holds the last good version, or none.

const badWord = "bad"

// world is the group.
type world struct {
	snap    *snapshot.Snapshot
	rev     uint64
	content map[compile.Key]string // what is in snap
	history map[uint64]*snapshot.Snapshot
	keys    map[string]uint64 // the revisions at which extension configurations changed
	last    string            // the last transaction, for the log
}

func newWorld() *world {
	w := &world{snap: snapshot.Empty("default", 1), content: map[compile.Key]string{}, history: map[uint64]*snapshot.Snapshot{}, keys: map[string]uint64{}}
	w.commit(map[compile.Key]string{
		{TypeURL: wire.RouteConfigurationType, Name: "m"}: "vhds",
		{TypeURL: wire.ListenerType, Name: "http"}:        "1",
	}, nil)
	return w
}

func (w *world) commit(up map[compile.Key]string, remove []compile.Key) {
	w.rev++
	var list []snapshot.Upsert
	for _, k := range remove {
		delete(w.content, k)
		if k.TypeURL == wire.ExtensionConfigType {
			delete(w.keys, k.Name)
		}
	}
	for _, k := range slices.SortedFunc(maps.Keys(up), compareKeys) {
		w.content[k] = up[k]
		if k.TypeURL == wire.ExtensionConfigType {
			w.keys[k.Name] = w.rev
		}
		list = append(list, w.resource(k))
	}
	w.snap = w.snap.Apply(wire.Version{Epoch: 1, Revision: w.rev}, list, remove)
	w.last = fmt.Sprint(up, " removed ", remove)
	w.history[w.rev] = w.snap
}

func (w *world) resource(k compile.Key) snapshot.Upsert {
	return testResource(k.TypeURL, k.Name, w.content[k])
}

// restart builds the snapshot as a server does that starts at this revision: the same
// content under other versions.
func (w *world) restart() {
	var list []snapshot.Upsert
	for _, k := range slices.SortedFunc(maps.Keys(w.content), compareKeys) {
		list = append(list, w.resource(k))
	}
	w.snap = snapshot.Empty("default", 1).Apply(wire.Version{Epoch: 1, Revision: w.rev}, list, nil)
	w.history[w.rev] = w.snap
}

func compareKeys(a, b compile.Key) int {
	return strings.Compare(a.TypeURL+"/"+a.Name, b.TypeURL+"/"+b.Name)
}

// change makes a random transaction in which every virtual host refers to a
// cluster that is there, and every cluster has its endpoints.
func (w *world) change(t *rapid.T) {
	up := map[compile.Key]string{}
	var remove []compile.Key
	clusters := map[string]bool{}
	for k := range w.content {
		if k.TypeURL == wire.ClusterType {
			clusters[k.Name] = true
		}
	}
	for range rapid.IntRange(1, 4).Draw(t, "changes") {
		n := rapid.IntRange(0, 99).Draw(t, "value")
		name := "cluster-" + string(rune('a'+rapid.IntRange(0, 5).Draw(t, "name")))
		quality := ""
		if rapid.IntRange(0, 9).Draw(t, "quality") == 0 {
			quality = badWord
		}
		switch rapid.IntRange(0, 7).Draw(t, "kind") {
		case 0: // a cluster comes or changes
			clusters[name] = true
			up[compile.Key{TypeURL: wire.ClusterType, Name: name}] = fmt.Sprint(n)
			eds := compile.Key{TypeURL: wire.EndpointType, Name: name}
			if _, ok := w.content[eds]; !ok || slices.Contains(remove, eds) {
				up[eds] = fmt.Sprint(n)
			}
		case 1: // its endpoints change
			if clusters[name] {
				up[compile.Key{TypeURL: wire.EndpointType, Name: name}] = fmt.Sprint(n)
			}
		case 2, 3: // a virtual host comes or moves
			cs := slices.Sorted(maps.Keys(clusters))
			if len(cs) > 0 {
				c := cs[n%len(cs)]
				up[compile.Key{TypeURL: wire.VirtualHostType, Name: "m/" + name[len("cluster-"):]}] = c + " " + quality + fmt.Sprint(n) + w.needs(n, up, remove)
			}
		case 4: // a virtual host goes
			k := compile.Key{TypeURL: wire.VirtualHostType, Name: "m/" + name[len("cluster-"):]}
			delete(up, k)
			remove = append(remove, k)
		case 6: // keys come or change, to what they never were
			up[compile.Key{TypeURL: wire.ExtensionConfigType, Name: keysOf(n)}] = quality + fmt.Sprint(w.rev+1)
		case 7: // keys go, and every virtual host that needs them
			k := compile.Key{TypeURL: wire.ExtensionConfigType, Name: keysOf(n)}
			delete(up, k)
			remove = append(remove, k)
			for _, all := range []map[compile.Key]string{maps.Clone(w.content), maps.Clone(up)} {
				for host, content := range all {
					if host.TypeURL == wire.VirtualHostType && strings.Contains(content, " "+k.Name+"@") {
						delete(up, host)
						remove = append(remove, host)
					}
				}
			}
		case 5: // a cluster goes, and every virtual host of it
			if quality != "" {
				up[compile.Key{TypeURL: wire.ListenerType, Name: "extra"}] = quality + fmt.Sprint(n)
				continue
			}
			delete(clusters, name)
			for k, content := range w.content {
				if k.TypeURL == wire.VirtualHostType && strings.HasPrefix(content, name+" ") {
					remove = append(remove, k)
				}
			}
			for k, content := range up {
				if k.TypeURL == wire.VirtualHostType && strings.HasPrefix(content, name+" ") {
					delete(up, k)
					remove = append(remove, k)
				}
			}
			for _, typeURL := range []string{wire.ClusterType, wire.EndpointType} {
				k := compile.Key{TypeURL: typeURL, Name: name}
				delete(up, k)
				remove = append(remove, k)
			}
		}
	}
	// What goes and comes in one transaction comes.
	slices.SortFunc(remove, compareKeys)
	remove = slices.DeleteFunc(slices.Compact(remove), func(k compile.Key) bool { _, back := up[k]; return back })
	w.commit(up, remove)
}

// keysOf picks an extension configuration.
func keysOf(n int) string { return "keys-" + string(rune('a'+n%2)) }

// needs returns what a virtual host says that needs an extension configuration as it
// is from this transaction on, if there is one.
func (w *world) needs(n int, up map[compile.Key]string, remove []compile.Key) string {
	k := compile.Key{TypeURL: wire.ExtensionConfigType, Name: keysOf(n)}
	if _, comes := up[k]; comes {
		return fmt.Sprintf(" %s@%d", k.Name, w.rev+1)
	}
	if at, ok := w.keys[k.Name]; ok && !slices.Contains(remove, k) {
		return fmt.Sprintf(" %s@%d", k.Name, at)
	}
	return ""
}

// modelClient is a client. It applies responses in order, and answers them when the test
// says so.
type modelClient struct {
	world  *world
	family Family
	delta  bool
	sess   *Session
	now    time.Time
	// returning: a state-of-the-world client that has come back and is not up to
	// date yet. Nobody knows which clusters it holds: what was removed while it was
	// away cannot be kept for it until its routes have moved.
	returning bool
	encoder   *snapshot.Encoder

	held    map[string]map[string]*discoveryv3.Resource // by type and name
	owed    map[string][]proto.Message                  // answers by type, in order
	waits   map[string]map[string]bool                  // clusters whose endpoints the oldest answer about clusters waits for
	asked   map[string]map[string]bool                  // names subscribed to, by type
	started map[string]bool
	nonce   map[string]string // state of the world: of the newest response
	version map[string]string // state of the world: last accepted
	keys    map[string]uint64 // the revisions of extension configurations that it was sent; nil before the first
}

func newModelClient(w *world, delta bool, f Family) *modelClient {
	c := &modelClient{
		world: w, delta: delta, family: f, encoder: snapshot.NewEncoder(snapshot.EncoderConfig{MaxFrame: 2000}),
		held: map[string]map[string]*discoveryv3.Resource{}, version: map[string]string{},
	}
	for _, typeURL := range c.types() {
		c.held[typeURL] = map[string]*discoveryv3.Resource{}
	}
	c.connect(nil)
	return c
}

func (c *modelClient) types() []string {
	types := []string{wire.ClusterType, wire.EndpointType, wire.ExtensionConfigType, wire.ListenerType, wire.RouteConfigurationType}
	if c.delta {
		types = append(types, wire.VirtualHostType)
	}
	if c.family == Muster {
		types = append(types, wire.ManifestType)
	}
	return types
}

// named reports whether the client subscribes to a type by name.
func (c *modelClient) named(typeURL string) bool {
	return c.family != Muster && slices.Contains([]string{wire.EndpointType, wire.ExtensionConfigType, wire.RouteConfigurationType}, typeURL)
}

func (c *modelClient) view() snapshot.View {
	if c.delta {
		return snapshot.View{Client: compile.ViewDelta}
	}
	return snapshot.View{Client: compile.ViewSotW}
}

// connect begins a new stream; what the client holds it keeps, and asks for at
// once: an Envoy what it has something of first, in any order.
func (c *modelClient) connect(t *rapid.T) {
	before := c.started
	c.returning = !c.delta && len(before) > 0
	cfg := &Config{Encoder: c.encoder, Timing: Timing{Retry: time.Hour}.WithDefaults()}
	c.sess = New(cfg, Client{Family: c.family, View: c.view(), Delta: c.delta}, c.now, c.world.snap)
	c.owed, c.waits = map[string][]proto.Message{}, map[string]map[string]bool{}
	c.asked, c.started, c.nonce = map[string]map[string]bool{}, map[string]bool{}, map[string]string{}
	types := slices.DeleteFunc(c.types(), func(typeURL string) bool { return !before[typeURL] })
	if len(types) == 0 {
		return
	}
	if c.family == Envoy {
		var some, none []string
		for _, typeURL := range types {
			if len(c.held[typeURL]) > 0 {
				some = append(some, typeURL)
			} else {
				none = append(none, typeURL)
			}
		}
		if len(some) > 0 {
			some = rapid.Permutation(some).Draw(t, "order")
		}
		types = append(some, none...)
	}
	for _, typeURL := range types {
		c.ask(t, typeURL)
	}
}

// wants returns the names of a type that the client needs now.
func (c *modelClient) wants(typeURL string) map[string]bool {
	want := map[string]bool{}
	switch typeURL {
	case wire.RouteConfigurationType:
		want["m"] = true
	case wire.ExtensionConfigType:
		want[keysOf(0)], want[keysOf(1)] = true, true
	case wire.EndpointType:
		for name := range c.held[wire.ClusterType] {
			want[name] = true
		}
	}
	return want
}

// ask sends the first request of a type, or a request for what the client needs by
// now and did not ask for yet; it reports whether there was something to ask.
func (c *modelClient) ask(t *rapid.T, typeURL string) bool {
	first := !c.started[typeURL]
	m := &discoveryv3.DeltaDiscoveryRequest{TypeUrl: typeURL}
	if c.named(typeURL) {
		want := c.wants(typeURL)
		for name := range want {
			if !c.asked[typeURL][name] {
				m.ResourceNamesSubscribe = append(m.ResourceNamesSubscribe, name)
			}
		}
		for name := range c.asked[typeURL] {
			if !want[name] {
				m.ResourceNamesUnsubscribe = append(m.ResourceNamesUnsubscribe, name)
			}
		}
		if len(m.ResourceNamesSubscribe)+len(m.ResourceNamesUnsubscribe) == 0 {
			return false
		}
		c.asked[typeURL] = want
		for name := range c.held[typeURL] {
			if !want[name] {
				delete(c.held[typeURL], name)
			}
		}
	} else if !first {
		return false
	} else if c.family == Muster {
		m.ResourceNamesSubscribe = []string{"*"}
	}
	c.started[typeURL] = true
	if !c.delta {
		// An answer that is owed will bring the names.
		if len(c.owed[typeURL]) == 0 {
			c.send(t, c.sotwRequest(typeURL))
		}
		return true
	}
	if first && typeURL != wire.ManifestType {
		m.InitialResourceVersions = map[string]string{}
		for name, res := range c.held[typeURL] {
			m.InitialResourceVersions[name] = res.GetVersion()
		}
	}
	c.send(t, m)
	return true
}

func (c *modelClient) sotwRequest(typeURL string) *discoveryv3.DiscoveryRequest {
	return &discoveryv3.DiscoveryRequest{
		TypeUrl: typeURL, ResourceNames: slices.Sorted(maps.Keys(c.asked[typeURL])),
		VersionInfo: c.version[typeURL], ResponseNonce: c.nonce[typeURL],
	}
}

func (c *modelClient) send(t *rapid.T, m proto.Message) {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	parse := ParseSotW
	if c.delta {
		parse = ParseDelta
	}
	r, err := parse(b)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s -> %s nonce %s, %d versions, refused: %v, %q %q", c.name(), shortType(string(r.typeURL)), r.nonce, r.initial, r.failed,
		slices.Collect(r.subscribed()), slices.Collect(r.unsubscribed()))
	c.receive(t, c.sess.Request(c.now, &r))
}

// receive works on what the session sends.
func (c *modelClient) receive(t *rapid.T, err error) {
	if err != nil {
		t.Fatalf("the session ended: %v", err)
	}
	for _, e := range c.sess.Effects() {
		if e.Frame != nil {
			c.response(t, e)
		}
		if e.Synced != (wire.Version{}) {
			c.checkSynced(t, e.Synced.Revision)
		}
	}
}

func (c *modelClient) response(t *rapid.T, e Effect) {
	encoded := append(slices.Clone(e.Frame.Bytes), NonceField(e.Nonce)...)
	m := &discoveryv3.DeltaDiscoveryResponse{}
	if c.delta {
		if err := proto.Unmarshal(encoded, m); err != nil {
			t.Fatal(err)
		}
	} else {
		sotw := &discoveryv3.DiscoveryResponse{}
		if err := proto.Unmarshal(encoded, sotw); err != nil {
			t.Fatal(err)
		}
		m.TypeUrl, m.Nonce, m.SystemVersionInfo = sotw.GetTypeUrl(), sotw.GetNonce(), sotw.GetVersionInfo()
		for i, a := range sotw.GetResources() {
			up := e.Frame.Upserts[i]
			m.Resources = append(m.Resources, &discoveryv3.Resource{Name: up.Name, Version: up.Version, Resource: a})
		}
	}
	typeURL := m.GetTypeUrl()
	var what []string
	for _, res := range m.GetResources() {
		what = append(what, "+"+res.GetName()+"@"+res.GetVersion())
	}
	t.Logf("%s <- %s %s %v -%v", c.name(), shortType(typeURL), m.GetNonce(), what, m.GetRemovedResources())
	seen := map[string]bool{}
	for _, res := range m.GetResources() {
		if seen[res.GetName()] || res.GetResource().GetTypeUrl() != typeURL {
			t.Fatalf("%s twice, or of another type, in a response of %s", res.GetName(), typeURL)
		}
		seen[res.GetName()] = true
	}
	for _, name := range m.GetRemovedResources() {
		if seen[name] {
			t.Fatalf("%s is sent twice, or sent and removed", name)
		}
		seen[name] = true
	}
	if len(c.owed[typeURL]) > 0 && !c.delta {
		t.Fatalf("two responses of %s in flight", typeURL)
	}
	c.nonce[typeURL] = m.GetNonce()
	if typeURL == wire.ExtensionConfigType {
		c.sentKeys(m)
	}
	var refusal *rpcstatus.Status
	if i := slices.IndexFunc(m.GetResources(), isBad); i >= 0 && c.family != Muster {
		refusal = &rpcstatus.Status{Code: 3, Message: "no"}
		if rapid.Bool().Draw(t, "the words name it") {
			refusal.Message = "bad: " + m.GetResources()[i].GetName()
		}
	} else {
		c.apply(t, m)
		c.version[typeURL] = m.GetSystemVersionInfo()
	}
	if c.delta {
		c.owed[typeURL] = append(c.owed[typeURL], &discoveryv3.DeltaDiscoveryRequest{
			TypeUrl: typeURL, ResponseNonce: m.GetNonce(), ErrorDetail: refusal,
		})
		return
	}
	answer := c.sotwRequest(typeURL) // its names are set when it is sent
	answer.ErrorDetail = refusal
	c.owed[typeURL] = append(c.owed[typeURL], answer)
}

// sentKeys notes what the client was sent, whether it accepts that or not.
func (c *modelClient) sentKeys(m *discoveryv3.DeltaDiscoveryResponse) {
	if c.keys == nil {
		c.keys = map[string]uint64{}
	}
	for _, name := range m.GetRemovedResources() {
		if c.held[wire.ExtensionConfigType][name] != nil { // else it refused what it was sent
			delete(c.keys, name)
		}
	}
	for _, res := range m.GetResources() {
		c.keys[res.GetName()] = max(revOf(res), c.keys[res.GetName()])
	}
}

func isBad(r *discoveryv3.Resource) bool {
	return strings.Contains(string(r.GetResource().GetValue()), badWord)
}

// apply takes a response in, and checks what must hold then.
func (c *modelClient) apply(t *rapid.T, m *discoveryv3.DeltaDiscoveryResponse) {
	typeURL := m.GetTypeUrl()
	held := c.held[typeURL]
	next := held
	if !c.delta && (typeURL == wire.ClusterType || typeURL == wire.ListenerType) {
		next = map[string]*discoveryv3.Resource{}
	}
	waits := map[string]bool{}
	for _, res := range m.GetResources() {
		name := res.GetName()
		if before := held[name]; before != nil && revOf(res) > 0 && !sameContent(res, before) && revOf(res) < revOf(before) {
			t.Fatalf("%s of %s goes back from %s to %s", name, typeURL, before.GetVersion(), res.GetVersion())
		} else if typeURL == wire.ClusterType && (before == nil || !sameContent(res, before) || c.delta) {
			waits[name] = true
		}
		if c.named(typeURL) && !c.asked[typeURL][name] && !(typeURL == wire.EndpointType && c.held[wire.ClusterType][name] != nil) {
			continue // nobody asked for it and nobody uses it
		}
		next[name] = res
	}
	for _, name := range m.GetRemovedResources() {
		delete(next, name)
	}
	c.held[typeURL] = next
	switch typeURL {
	case wire.ClusterType:
		if c.family != Muster { // endpoints go with their cluster
			maps.DeleteFunc(c.held[wire.EndpointType], func(name string, _ *discoveryv3.Resource) bool { return next[name] == nil })
		}
		if c.family == Envoy {
			c.waits[m.GetNonce()] = waits
		}
	case wire.EndpointType:
		for _, w := range c.waits {
			for name := range w {
				if next[name] != nil && slices.ContainsFunc(m.GetResources(), func(r *discoveryv3.Resource) bool { return r.GetName() == name }) ||
					slices.Contains(m.GetRemovedResources(), name) {
					delete(w, name)
				}
			}
		}
	case wire.ManifestType:
		c.checkWhole(t, m)
	}
	c.checkOrder(t)
}

// answers sends the oldest answer that the client owes of a type; it reports
// whether there was one that the client would send. An Envoy acknowledges clusters
// when the endpoints of the new and changed ones are there.
func (c *modelClient) answers(t *rapid.T, typeURL string) bool {
	if len(c.owed[typeURL]) == 0 {
		return false
	}
	m := c.owed[typeURL][0]
	switch m := m.(type) {
	case *discoveryv3.DeltaDiscoveryRequest:
		if len(c.waits[m.GetResponseNonce()]) > 0 {
			return false
		}
	case *discoveryv3.DiscoveryRequest:
		if len(c.waits[m.GetResponseNonce()]) > 0 {
			return false
		}
		m.ResourceNames = slices.Sorted(maps.Keys(c.asked[typeURL]))
	}
	c.owed[typeURL] = c.owed[typeURL][1:]
	c.send(t, m)
	return true
}

func (c *modelClient) name() string { return fmt.Sprintf("client %d/%v", c.family, c.delta) }

// feed gives the session the newest snapshot.
func (c *modelClient) feed(t *rapid.T) {
	c.receive(t, c.sess.Update(c.now, c.world.snap))
}

// drain answers everything until nothing is left to say.
func (c *modelClient) drain(t *rapid.T) {
	c.feed(t)
	for range 10000 {
		moved := false
		for _, typeURL := range c.types() {
			for c.ask(t, typeURL) || c.answers(t, typeURL) {
				moved = true
			}
		}
		if moved {
			continue
		}
		at := c.sess.Deadline()
		if at.IsZero() || !at.Before(c.sess.began.Add(time.Minute)) {
			break
		}
		// Only a new stream is owed anything after some time.
		if at.After(c.sess.began.Add(2 * time.Second)) {
			t.Fatalf("%s: the session waits for time: %s", c.name(), c.describe())
		}
		c.now = at
		c.receive(t, c.sess.Tick(at))
	}
	if r := c.held[wire.RouteConfigurationType]["m"]; r != nil {
		now, _ := c.world.snap.Set(wire.RouteConfigurationType, c.view()).Get("m")
		c.returning = c.returning && string(r.GetResource().GetValue()) != string(now.Body)
	}
	for typeURL, owed := range c.owed {
		if len(owed) > 0 {
			t.Fatalf("%s: waits for endpoints before it answers %s, and the server waits for the answer: %v", c.name(), typeURL, c.waits)
		}
	}
}

// checkHolds fails when the client does not hold what the snapshot has, apart from
// what is bad.
func (c *modelClient) checkHolds(t *rapid.T, typeURL string, snap *snapshot.Snapshot) {
	set := snap.Set(typeURL, c.view())
	for r := range set.All() {
		if c.named(typeURL) && !c.asked[typeURL][r.Name] {
			continue
		}
		res := c.held[typeURL][r.Name]
		bad := strings.Contains(string(r.Body), badWord) && c.family != Muster
		switch {
		case bad && res != nil && isBad(res):
			t.Fatalf("%s: accepted the bad %s of %s", c.name(), r.Name, typeURL)
		case bad:
		case res == nil:
			t.Fatalf("%s: lacks %s of %s: %s", c.name(), r.Name, typeURL, c.describe())
		case string(res.GetResource().GetValue()) != string(r.Body):
			t.Fatalf("%s: has %s of %s at %s, not at %s", c.name(), r.Name, typeURL, res.GetVersion(), r.Version)
		}
	}
	for name := range c.held[typeURL] {
		// A cluster that a refused route's last good version uses is kept on purpose.
		if _, ok := set.Get(name); !ok && !c.keptOnPurpose(typeURL, name) {
			t.Fatalf("%s: keeps %s of %s: %s", c.name(), name, typeURL, c.describe())
		}
	}
}

func (c *modelClient) keptOnPurpose(typeURL, name string) bool {
	track := c.sess.find(wire.ClusterType)
	switch typeURL {
	case wire.ClusterType, wire.EndpointType:
	case wire.ExtensionConfigType:
		if !c.delta {
			return true // the protocol cannot remove them
		}
		track = c.sess.find(typeURL)
	default:
		return false
	}
	_, kept := track.acked.leftovers[name]
	return kept && c.sess.usedByRefused(name)
}

func revOf(r *discoveryv3.Resource) uint64 {
	v, _, _ := wire.ParseVersion(r.GetVersion())
	return v.Revision
}

func sameContent(a, b *discoveryv3.Resource) bool {
	_, x, _ := wire.ParseVersion(a.GetVersion())
	_, y, _ := wire.ParseVersion(b.GetVersion())
	return x == y
}

// describe describes the session, for failures.
func (c *modelClient) describe() string {
	out := fmt.Sprintf("family %d delta %v", c.family, c.delta)
	for _, t := range c.sess.types {
		at := "nowhere"
		if t.acked.snapshot != nil {
			at = t.acked.snapshot.Version().String()
		}
		out += fmt.Sprintf("; %s at %s, %d in flight, %d queued, %d requested, %d leftovers, push %v", shortType(t.typeURL), at,
			len(t.inFlight), len(t.queue), len(t.requested), len(t.acked.leftovers), t.push.set != nil)
	}
	return out
}

// TestSession_ModelClientsEndWithSnapshot runs the model.
func TestSession_ModelClientsEndWithSnapshot(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld()
		clients := []*modelClient{
			newModelClient(w, true, Envoy), newModelClient(w, true, Other), newModelClient(w, true, Muster),
			newModelClient(w, false, Envoy), newModelClient(w, false, Other),
		}
		t.Repeat(map[string]func(*rapid.T){
			"change": func(t *rapid.T) {
				w.change(t)
				t.Logf("revision %d: %s", w.rev, w.last)
			},
			"restart": func(t *rapid.T) {
				w.restart()
				for _, c := range clients {
					if rapid.Bool().Draw(t, "reconnects") {
						c.connect(t)
					}
				}
			},
			"step": func(t *rapid.T) {
				for _, c := range clients {
					for range rapid.IntRange(0, 4).Draw(t, "steps") {
						typeURL := rapid.SampledFrom(c.types()).Draw(t, "type")
						if rapid.Bool().Draw(t, "ask") {
							// A client that starts begins with the clusters.
							if c.family == Muster || c.started[wire.ClusterType] {
								c.ask(t, typeURL)
							} else {
								c.ask(t, wire.ClusterType)
							}
						} else {
							c.answers(t, typeURL)
						}
					}
					if rapid.Bool().Draw(t, "wake") {
						c.feed(t)
					}
				}
			},
			"reconnect": func(t *rapid.T) { clients[rapid.IntRange(0, len(clients)-1).Draw(t, "client")].connect(t) },
			"drain": func(t *rapid.T) {
				for _, c := range clients {
					c.drain(t)
					for _, typeURL := range c.types() {
						c.checkHolds(t, typeURL, w.snap)
					}
					if got := c.sess.synced; got != w.snap.Version() {
						t.Fatalf("%s: everything is answered, but the session is synced up to %s, not %s: %s", c.name(), got, w.snap.Version(), c.describe())
					}
				}
			},
		})
	})
}
