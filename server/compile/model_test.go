package compile_test

import (
	"cmp"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

var (
	someHosts = []string{"a.com", "b.a.com", "c.b.a.com", "A.com", "*.a.com", "*.b.a.com", "*.com"}
	someURIs  = []string{"/", "/*", "/x", "/x/*", "/x/", "/x*", "/X/*", "/x/y", "/x/y/*", "/x/y/z/*", "/y/*", "/y%7Cz/*", "/u/@me", "/u/%40me/*", "/u/*", "/x/:a", "/x/*/z/:b", "/:c/*"}
	someIDs   = []string{"1", "2", "3", "4", "5", "6"}
)

func object(t testing.TB, fields map[string]any) *structpb.Struct {
	t.Helper()
	s, err := structpb.NewStruct(fields)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// orderedConfigs are configurations of plugins that change a request or decide by it. The compiler's rules for
// such pairs span several objects.
var orderedConfigs = map[string][]string{
	"proxy-rewrite":        {`{"headers": {"set": {"user-agent": "bot"}}}`, `{"headers": {"remove": ["x-role"]}}`, `{"method": "PUT"}`, `{"uri": "/fixed"}`},
	"real-ip":              {`{"source": "http_x_client"}`, `{"source": "http_x_forwarded_for", "trusted_addresses": ["10.0.0.0/8"]}`},
	"forward-auth":         {`{"uri": "http://10.0.0.9/a", "request_headers": ["x-role"]}`, `{"uri": "http://10.0.0.9/b", "upstream_headers": ["x-role", "x-consumer-username"]}`},
	"ua-restriction":       {`{"denylist": ["^bot"]}`},
	"referer-restriction":  {`{"whitelist": ["a.com"]}`},
	"consumer-restriction": {`{"whitelist": ["1"]}`, `{"allowed_by_methods": [{"user": "1", "methods": ["GET"]}]}`},
	"uri-blocker":          {`{"block_rules": ["/x"]}`},
}

// drawOrdered returns up to two of the named plugins of orderedConfigs.
func drawOrdered(t *rapid.T, tb testing.TB, names ...string) map[string]*structpb.Struct {
	out := map[string]*structpb.Struct{}
	for _, name := range rapid.SliceOfN(rapid.SampledFrom(names), 0, 2).Draw(t, "ordered plugins") {
		out[name] = &structpb.Struct{}
		if err := out[name].UnmarshalJSON([]byte(rapid.SampledFrom(orderedConfigs[name]).Draw(t, name))); err != nil {
			tb.Fatal(err)
		}
	}
	return out
}

// draw makes a random resource of a small world, in which things collide.
func draw(t *rapid.T, tb testing.TB) *musterv1.Resource {
	pick := func(from []string, label string) string { return rapid.SampledFrom(from).Draw(t, label) }
	some := func(from []string, label string) []string {
		return rapid.SliceOfNDistinct(rapid.SampledFrom(from), 0, 2, func(s string) string { return s }).Draw(t, label)
	}
	plugins := func() map[string]*structpb.Struct {
		out := map[string]*structpb.Struct{}
		if rapid.IntRange(0, 2).Draw(t, "with plugins") > 0 {
			return out
		}
		for _, name := range some([]string{"limit-count", "key-auth", "ip-restriction", "cors", "openid-connect", "traffic-split"}, "plugins") {
			switch name {
			case "limit-count":
				out[name] = object(tb, map[string]any{"count": float64(rapid.IntRange(1, 3).Draw(t, "count")), "time_window": 60.0, "rejected_code": rapid.SampledFrom([]any{503.0, 429.0}).Draw(t, "code")})
			case "ip-restriction":
				out[name] = object(tb, map[string]any{"whitelist": []any{pick([]string{"10.0.0.0/8", "10.0.0.1", "10.0.0.2", "bad"}, "range")}})
			case "traffic-split":
				shares := []any{map[string]any{"upstream_id": pick(someIDs[:2], "other upstream")}, map[string]any{"upstream": map[string]any{"nodes": map[string]any{"10.0.0.5:80": 1.0}}}, map[string]any{}}
				out[name] = object(tb, map[string]any{"rules": []any{map[string]any{"weighted_upstreams": shares[rapid.IntRange(0, 2).Draw(t, "first share"):]}}})
			case "key-auth":
				out[name] = object(tb, map[string]any{"hide_credentials": rapid.Bool().Draw(t, "hide")})
				if guest := pick([]string{"", "1", "2"}, "anonymous"); guest != "" {
					out[name].Fields["anonymous_consumer"] = structpb.NewStringValue(guest)
				}
			case "openid-connect":
				out[name] = object(tb, map[string]any{"bearer_only": true, "use_jwks": true, "client_id": "a", "discovery": pick([]string{"https://a.test", "https://a.test/b", "https://b.test"}, "provider")})
			default:
				out[name] = object(tb, map[string]any{"_meta": map[string]any{"disable": rapid.Bool().Draw(t, "disable")}})
			}
		}
		maps.Copy(out, drawOrdered(t, tb, "proxy-rewrite", "real-ip", "forward-auth", "ua-restriction", "referer-restriction", "consumer-restriction", "uri-blocker"))
		return out
	}
	upstream := func() *musterv1.Upstream {
		if rapid.IntRange(0, 4).Draw(t, "upstream") == 0 {
			return nil
		}
		return &musterv1.Upstream{
			Type: pick([]string{"", "", "", "chash", "least_conn", "odd"}, "type"),
			Nodes: []*musterv1.Node{
				{Host: pick([]string{"10.0.0.1", "10.0.0.2", "up.example.com"}, "node"), Port: 80},
				{Host: pick([]string{"10.0.0.3", "10.0.0.4", "down.example.com"}, "other node"), Port: 80, Weight: proto.Int32(2), Priority: proto.Int32(int32(rapid.IntRange(-1, 0).Draw(t, "node priority")))},
			},
		}
	}
	limits := func() map[string]*structpb.Struct {
		out := drawOrdered(t, tb, "proxy-rewrite", "ua-restriction", "uri-blocker")
		if !rapid.Bool().Draw(t, "unlimited") {
			out["limit-count"] = object(tb, map[string]any{"count": rapid.IntRange(0, 3).Draw(t, "count"), "time_window": 60})
		}
		return out
	}
	id := pick(someIDs, "id")
	switch pick([]string{"service", "route", "route", "route", "route", "route", "route", "ssl", "consumer", "credential", "rule", "xds", "settings", "upstream", "plugin config", "consumer group", "listener", "stream route"}, "kind") {
	case "service":
		own, shared := upstream(), ""
		if own == nil {
			shared = pick([]string{"", "1", "2"}, "shared upstream")
		}
		return &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
			Id: id, UpstreamId: shared, Name: pick([]string{"", "1", "2", "shop", "stock"}, "service name"), Hosts: some(someHosts, "hosts"), PathPrefix: pick([]string{"", "/", "/x", "/y/"}, "prefix"),
			Upstream: own, Plugins: plugins(),
			Upstreams: []*musterv1.Upstream{{Name: pick([]string{"blue", "green"}, "name")}},
		}}}
	case "route":
		r := &musterv1.Route{
			Id: id, ServiceId: pick(append([]string{""}, someIDs[:3]...), "service"), Uris: some(someURIs, "uris"), Hosts: some(someHosts, "hosts"),
			Priority: proto.Int32(int32(rapid.IntRange(-1, 1).Draw(t, "priority"))), Upstream: upstream(), Plugins: plugins(),
			Status: proto.Int32(int32(rapid.SampledFrom([]int{1, 1, 1, 0}).Draw(t, "status"))),
		}
		if r.Upstream == nil {
			r.UpstreamId = pick([]string{"", "1", "2"}, "shared upstream")
		}
		r.PluginConfigId = pick([]string{"", "", "1", "2"}, "plugin config")
		if rapid.Bool().Draw(t, "timeout") {
			r.Timeout = &musterv1.Timeout{Connect: 1}
		}
		if rapid.Bool().Draw(t, "methods") {
			r.Methods = []string{pick([]string{"GET", "POST"}, "method")}
		}
		return &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}}
	case "upstream":
		u := upstream()
		if u == nil {
			u = &musterv1.Upstream{}
		}
		u.Id = id
		return &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: u}}
	case "listener":
		l := &musterv1.Listener{Id: pick([]string{"1", "2", "http", "https"}, "listener"), Port: int32(rapid.IntRange(9080, 9082).Draw(t, "port")), Address: pick([]string{"", "10.0.0.1", "10.0.0.2"}, "address")}
		if l.Protocol = pick([]string{"", "https", "tcp", "tls"}, "protocol"); len(l.Id) > 1 {
			l.Protocol = l.Id
		}
		if l.Protocol == "https" || l.Protocol == "tls" {
			l.SslIds = some(someIDs[:2], "ssls")
		}
		return &musterv1.Resource{Kind: &musterv1.Resource_Listener{Listener: l}}
	case "stream route":
		r := &musterv1.StreamRoute{Id: id, Upstream: &musterv1.Upstream{Scheme: "tcp"}, Sni: pick([]string{"", "a.com", "b.com"}, "sni"), ListenerId: pick([]string{"", "1", "2"}, "listener")}
		if r.ListenerId == "" {
			r.ServerPort = int32(rapid.IntRange(9080, 9082).Draw(t, "port"))
		}
		return &musterv1.Resource{Kind: &musterv1.Resource_StreamRoute{StreamRoute: r}}
	case "plugin config":
		return &musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: &musterv1.PluginConfig{Id: id, Plugins: plugins()}}}
	case "ssl":
		return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{
			Id: id, Snis: some(someHosts, "snis"), Cert: pick([]string{"c1", "c2"}, "cert"), Key: "k", Type: pick([]string{"", "client"}, "type"),
		}}}
	case "consumer":
		own := limits()
		own["key-auth"] = object(tb, map[string]any{"key": pick([]string{"k1", "k2", "k3", ""}, "key")})
		return &musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{
			Username: id, GroupId: pick([]string{"", "1", "2"}, "consumer group"), Plugins: own,
		}}}
	case "consumer group":
		return &musterv1.Resource{Kind: &musterv1.Resource_ConsumerGroup{ConsumerGroup: &musterv1.ConsumerGroup{Id: id, Plugins: limits()}}}
	case "credential":
		return &musterv1.Resource{Kind: &musterv1.Resource_Credential{Credential: &musterv1.Credential{
			Id: pick(someIDs[:2], "credential"), Consumer: id, Plugins: map[string]*structpb.Struct{"key-auth": object(tb, map[string]any{"key": pick([]string{"k1", "k2", "k4"}, "key")})},
		}}}
	case "rule":
		return &musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: id, Plugins: plugins()}}}
	case "settings":
		return &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{
			ProxyProtocol: proto.Bool(rapid.Bool().Draw(t, "proxy protocol")), TrustedProxies: &musterv1.TrustedProxies{Addresses: []string{"10.0.0.0/8"}},
			KeepEscapedSlashes: proto.Bool(rapid.Bool().Draw(t, "keep escaped slashes")),
		}}}
	}
	raw, err := anypb.New(&clusterv3.Cluster{Name: pick([]string{"service/1", "service/2", "raw"}, "name")})
	if err != nil {
		tb.Fatal(err)
	}
	return &musterv1.Resource{Kind: &musterv1.Resource_XdsResource{XdsResource: &musterv1.XdsResource{Id: id, Resource: raw}}}
}

// world is a store, its compilation, and what a client has that got every delta.
type world struct {
	store    *store
	compiled *compile.Compiled
	client   map[compile.Key]compile.Resource
}

// checkWorlds checks a property on worlds that begin with an empty group.
func checkWorlds(t *testing.T, property func(*testing.T, *rapid.T, *world)) {
	rapid.Check(t, func(rt *rapid.T) {
		w := &world{newStore(t), compile.Empty(), map[compile.Key]compile.Resource{}}
		w.step(rt, w.store.group().View(), nil)
		property(t, rt, w)
	})
}

func (w *world) step(t *rapid.T, view state.View, changes []state.Change) {
	next, delta, _ := w.compiled.Next(view, changes)
	for _, r := range delta.Upsert {
		if have, found := w.client[r.Key]; found && string(have.Body) == string(r.Body) {
			t.Fatalf("%v is in the delta although its bytes did not change", r.Key)
		}
		w.client[r.Key] = r
	}
	for _, k := range delta.Remove {
		if _, found := w.client[k]; !found {
			t.Fatalf("%v is removed although it was not there", k)
		}
		delete(w.client, k)
	}
	w.compiled = next
}

// closedObjects lists what a report says is closed.
func closedObjects(c *compile.Compiled) []string {
	var closed []string
	for _, f := range c.Report(1000).GetFaults() {
		if slices.Contains([]string{"responds with 503", "closes its connections", "cannot authenticate"}, f.GetEffect()) {
			closed = append(closed, resource.KeyFromProto(f.GetObject()).String())
		}
	}
	return closed
}

func TestNext_EqualsFull(t *testing.T) {
	checkWorlds(t, func(t *testing.T, rt *rapid.T, w *world) {
		changeDetails := func(times int) {
			for range times {
				view, changes := w.changeDetails(rt)
				w.step(rt, view, changes)
				w.equalsFull(rt, t) // a later change might hide a stale route
			}
		}
		if rapid.Bool().Draw(rt, "with heirs") {
			view, changes := w.store.commitYAML(heirs)
			w.step(rt, view, changes)
			changeDetails(8) // before random objects close the routes
		}
		steps := rapid.IntRange(1, 12).Draw(rt, "steps")
		for range steps {
			view, changes := w.change(rt, t)
			w.step(rt, view, changes)
			changeDetails(rapid.IntRange(0, 1).Draw(rt, "changes of details"))
		}
		w.equalsFull(rt, t)
	})
}

// equalsFull compares the world with a full compilation.
func (w *world) equalsFull(rt *rapid.T, t *testing.T) {
	view := w.store.group().View()
	compiled, delta, problems := compile.Full(view)
	if want, got := closedObjects(compiled), closedObjects(w.compiled); !slices.Equal(want, got) {
		rt.Fatalf("closed by steps: %v\nby Full: %v", got, want)
	}
	if w.compiled.Size() != compiled.Size() || w.compiled.DefaultLimit() != compiled.DefaultLimit() {
		rt.Fatalf("size and limit by steps: %d, %d; by Full: %d, %d", w.compiled.Size(), w.compiled.DefaultLimit(), compiled.Size(), compiled.DefaultLimit())
	}
	full := map[compile.Key]compile.Resource{}
	for _, r := range delta.Upsert {
		full[r.Key] = r
	}
	for k, r := range full {
		have, found := w.client[k]
		if !found {
			rt.Fatalf("%v is in Full only", k)
		}
		if string(have.Body) != string(r.Body) || have.View != r.View {
			rt.Fatalf("%v differs: by steps\n%v\nby Full\n%v", k, message(t, have), message(t, r))
		}
	}
	for k := range w.client {
		if _, found := full[k]; !found {
			rt.Fatalf("%v is there by steps only", k)
		}
	}
	if len(problems) == 0 {
		return
	}
	for _, p := range problems {
		if p.Object.ID == "" || p.Message == "" || p.Code == "" {
			rt.Fatalf("a problem without object, code or message: %+v", p)
		}
	}
}

// change commits a random transaction.
func (w *world) change(rt *rapid.T, t testing.TB) (state.View, []state.Change) {
	put := map[resource.Key]*musterv1.Resource{}
	objects, secrets := drawClaims(rt)
	for _, r := range objects {
		put[resource.KeyOf(r)] = r
	}
	if w.store.secrets == nil || rapid.Bool().Draw(rt, "a delivery") {
		w.store.secrets = secrets
	}
	for range rapid.IntRange(1, 6).Draw(rt, "puts") {
		r := draw(rt, t)
		put[resource.KeyOf(r)] = r
		// Whatever is referred to must be there.
		if id := r.GetRoute().GetServiceId(); id != "" {
			k := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}
			if _, found := w.store.group().View().Get(k); !found && put[k] == nil {
				put[k] = &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: id}}}
			}
		}
		for _, ref := range resource.References(r) {
			if _, found := w.store.group().View().Get(ref.To); found || put[ref.To] != nil {
				continue
			}
			switch ref.To.Kind {
			case musterv1.Kind_KIND_SSL:
				put[ref.To] = &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: ref.To.ID, Snis: []string{"a.com"}}}}
			case musterv1.Kind_KIND_LISTENER:
				put[ref.To] = &musterv1.Resource{Kind: &musterv1.Resource_Listener{Listener: &musterv1.Listener{Id: ref.To.ID, Port: 9082, Protocol: "tcp"}}}
			case musterv1.Kind_KIND_UPSTREAM:
				put[ref.To] = &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: ref.To.ID}}}
			case musterv1.Kind_KIND_CONSUMER_GROUP:
				put[ref.To] = &musterv1.Resource{Kind: &musterv1.Resource_ConsumerGroup{ConsumerGroup: &musterv1.ConsumerGroup{Id: ref.To.ID}}}
			case musterv1.Kind_KIND_PLUGIN_CONFIG:
				put[ref.To] = &musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: &musterv1.PluginConfig{Id: ref.To.ID}}}
			}
		}
		if name := r.GetCredential().GetConsumer(); name != "" {
			k := resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: name}
			if _, found := w.store.group().View().Get(k); !found && put[k] == nil {
				put[k] = &musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Username: name}}}
			}
		}
	}
	var remove []resource.Key
	for e := range w.store.group().View().Entries() {
		if put[e.Key] == nil && rapid.IntRange(0, 5).Draw(rt, "remove") == 0 && !referred(w.store.group().View(), put, e.Key) {
			remove = append(remove, e.Key)
		}
	}
	keys := slices.SortedFunc(maps.Keys(put), func(a, b resource.Key) int { return strings.Compare(a.String(), b.String()) })
	var list []*musterv1.Resource
	for _, kind := range resource.Kinds() {
		for _, k := range keys {
			if k.Kind == kind {
				list = append(list, put[k])
			}
		}
	}
	return w.store.commit(list, remove...)
}

// referred reports whether something still needs the object, or goes with it.
func referred(v state.View, put map[resource.Key]*musterv1.Resource, key resource.Key) bool {
	for _, r := range put {
		if key.Kind == musterv1.Kind_KIND_SERVICE && r.GetRoute().GetServiceId() == key.ID ||
			key.Kind == musterv1.Kind_KIND_CONSUMER && r.GetCredential().GetConsumer() == key.ID {
			return true
		}
	}
	for range v.Referrers(key) {
		return true
	}
	for _, r := range put {
		if slices.ContainsFunc(resource.References(r), func(ref resource.Reference) bool { return ref.To == key }) {
			return true
		}
	}
	switch key.Kind {
	case musterv1.Kind_KIND_ROUTE:
		e, _ := v.Get(key)
		return e.Resource.GetRoute().GetServiceId() != ""
	case musterv1.Kind_KIND_CREDENTIAL:
		return true
	}
	return false
}

// request is one of those that the routing is tried with.
type request struct{ method, host, path string }

func someRequests() []request {
	var out []request
	for _, host := range []string{"a.com", "b.a.com", "c.b.a.com", "d.com", "other"} {
		for _, path := range []string{"/", "/x", "/x/", "/xx", "/X/1", "/x/1", "/x/y", "/x/y/", "/X/Y/1", "/x/y/z/1", "/y/x", "/y%7Cz/1", "/y%7cz/1", "/u/@me", "/u/%40me", "/u/%40me/1", "/zz"} {
			for _, method := range []string{"GET", "POST"} {
				out = append(out, request{method, host, path})
			}
		}
	}
	return out
}

// What Envoy does with the virtual hosts, and what the routes say, are one.
func TestFull_RoutesByPrecedence(t *testing.T) {
	checkWorlds(t, func(t *testing.T, rt *rapid.T, w *world) {
		for range rapid.IntRange(1, 8).Draw(rt, "steps") {
			view, changes := w.change(rt, t)
			w.step(rt, view, changes)
		}
		table := newTable(t, w.client)
		routes := routesOf(w.store.group().View())
		for _, req := range someRequests() {
			want, got := oracle(routes, req), table.route(req)
			if want != got {
				rt.Fatalf("%v is routed by %q, must be by %q", req, got, want)
			}
		}
	})
}

// oracleRoute is a route at one host and URI.
type oracleRoute struct {
	id, host, uri string
	methods       []string
	priority      int32
}

// routesOf lists the enabled routes. One with a problem takes its requests too, to refuse them.
func routesOf(v state.View) []oracleRoute {
	var out []oracleRoute
	for e := range v.All(musterv1.Kind_KIND_ROUTE) {
		r := e.Resource.GetRoute()
		var s *musterv1.Service
		if id := r.GetServiceId(); id != "" {
			entry, _ := v.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id})
			s = entry.Resource.GetService()
		}
		if r.Status != nil && r.GetStatus() == 0 {
			continue
		}
		hosts := r.GetHosts()
		if len(hosts) == 0 {
			hosts = s.GetHosts()
		}
		if len(hosts) == 0 {
			hosts = []string{""}
		}
		for _, h := range hosts {
			for _, u := range r.GetUris() {
				out = append(out, oracleRoute{r.GetId(), strings.ToLower(h), strings.TrimRight(s.GetPathPrefix(), "/") + u, r.GetMethods(), r.GetPriority()})
			}
		}
	}
	return out
}

func oracle(routes []oracleRoute, req request) string {
	rank := func(r oracleRoute) (class, path, exact int) {
		switch {
		case r.host == "":
			class = 0
		case strings.HasPrefix(r.host, "*"):
			class = len(r.host)
		default:
			class = 1 << 20
		}
		if !strings.HasSuffix(r.uri, "*") {
			exact = 1
		}
		literal, _ := resource.SplitURI(unescaped(r.uri))
		if literal != unescaped(r.uri) {
			exact = 0
		}
		return class, len(strings.TrimSuffix(literal, "*")), exact
	}
	parameters := func(r oracleRoute) string {
		_, after := resource.SplitURI(r.uri)
		return after
	}
	var matching []oracleRoute
	asked := unescaped(req.path)
	for _, r := range routes {
		host := r.host == "" || r.host == req.host || strings.HasPrefix(r.host, "*") && strings.HasSuffix(req.host, r.host[1:])
		prefix, wild := strings.CutSuffix(unescaped(r.uri), "*")
		path := prefix == asked || wild && strings.HasPrefix(asked, prefix)
		if parameters(r) != "" {
			regex := regexp.MustCompile(`:[a-z]+`).ReplaceAllString(strings.ReplaceAll(unescaped(r.uri), "*", ".*"), "[^/]+")
			path = regexp.MustCompile("^" + regex + "$").MatchString(asked)
		}
		method := len(r.methods) == 0 || slices.Contains(r.methods, req.method)
		if host && path && method {
			matching = append(matching, r)
		}
	}
	slices.SortFunc(matching, func(a, b oracleRoute) int {
		ac, ap, ae := rank(a)
		bc, bp, be := rank(b)
		for _, d := range []int{bc - ac, bp - ap, be - ae, int(b.priority - a.priority),
			len(strings.TrimSuffix(parameters(b), "*")) - len(strings.TrimSuffix(parameters(a), "*")), strings.Compare(parameters(a), parameters(b)), len(b.methods) - len(a.methods)} {
			if d != 0 {
				return d
			}
		}
		return strings.Compare(a.id, b.id)
	})
	if len(matching) == 0 {
		return "404"
	}
	return matching[0].id
}

func unescaped(path string) string {
	text, err := url.PathUnescape(path)
	if err != nil {
		panic(err) // the tests' own paths
	}
	return text
}

// table chooses virtual hosts and routes as Envoy does.
type table struct {
	t     testing.TB
	hosts map[string]*routev3.VirtualHost
}

func newTable(t testing.TB, client map[compile.Key]compile.Resource) *table {
	out := &table{t, map[string]*routev3.VirtualHost{}}
	for k, r := range client {
		if k.TypeURL != wire.VirtualHostType {
			continue
		}
		if strings.Count(k.Name, "/") != 1 {
			t.Fatalf("%q holds more than one slash", k.Name)
		}
		v := message(t, r).(*routev3.VirtualHost)
		if v.GetName() != k.Name {
			t.Fatalf("%q is named %q inside", k.Name, v.GetName())
		}
		for _, d := range v.GetDomains() {
			if out.hosts[d] != nil {
				t.Fatalf("the domain %q stands in two virtual hosts", d)
			}
			out.hosts[d] = v
		}
	}
	return out
}

// route returns the name of the route that takes a request.
func (t *table) route(req request) string {
	r := t.find(req)
	return cmp.Or(r.GetName(), r.GetRoute().GetCluster(), "nothing") // the 404 has only a cluster
}

func (t *table) find(req request) *routev3.Route {
	key := strings.ToLower(req.host + req.path)
	v := t.hosts[key]
	for i := len(key) - 1; v == nil && i >= 0; i-- {
		v = t.hosts[key[:i]+"*"] // * takes at least one character
	}
	for _, r := range v.GetRoutes() {
		if matches(t.t, r.GetMatch(), req) {
			return r
		}
	}
	return nil
}

func matches(t testing.TB, m *routev3.RouteMatch, req request) bool {
	switch p := m.GetPathSpecifier().(type) {
	case *routev3.RouteMatch_Path:
		if p.Path != req.path {
			return false
		}
	case *routev3.RouteMatch_Prefix:
		if !strings.HasPrefix(req.path, p.Prefix) {
			return false
		}
	case *routev3.RouteMatch_SafeRegex:
		if !regexp.MustCompile(`^(?:` + p.SafeRegex.GetRegex() + `)$`).MatchString(req.path) {
			return false
		}
	default:
		t.Fatalf("unexpected match %v", m)
	}
	for _, h := range m.GetHeaders() {
		switch h.GetName() {
		case ":method":
			if h.GetStringMatch().GetExact() != req.method {
				return false
			}
		case ":authority":
			if !regexp.MustCompile("^(?:" + h.GetStringMatch().GetSafeRegex().GetRegex() + ")$").MatchString(req.host) {
				return false
			}
		case wire.PathHeader: // the path itself, for none has parameters
			path := h.GetStringMatch()
			m := &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: path.GetPrefix()}}
			if path.GetExact() != "" {
				m.PathSpecifier = &routev3.RouteMatch_Path{Path: path.GetExact()}
			} else if path.GetSafeRegex() != nil {
				m.PathSpecifier = &routev3.RouteMatch_SafeRegex{SafeRegex: path.GetSafeRegex()}
			}
			if !matches(t, m, req) {
				return false
			}
		case "x-envoy-external-address": // a variant of the route for the proxies that real-ip trusts
			return false
		default:
			t.Fatalf("unexpected header %v", h)
		}
	}
	return true
}
