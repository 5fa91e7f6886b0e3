package session

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// TestSession_Conversations runs the conversations of testdata/conversation. Each file is
// one fact; its name begins with the item of the protocol's checklist that it holds.
// Rewrite the answers with `go test ./server/xds/session -run TestSession_Conversations
// -rewrite`, and read the difference.
//
// The commands, one conversation with one session per file:
//
//	publish [epoch=N] [rev=N]     the lines below make the next revision:
//	                              TYPE NAME CONTENT, or - TYPE NAME to remove
//	publish [rollout=N|0]         and with one more revision that rollout begins, or the running one ends
//	replace                       the lines are all there is at the next revision
//	connect delta|sotw [envoy|grpc|muster|other] [fresh] [only=TYPE] [cluster=NAME] [wrapped] [listen=PORT] [ttl] [errors]
//	                              the stream is a minute old unless it is fresh
//	request TYPE [names=a,b] [sub=a,b] [unsub=a] [init=a@REV,b@EPOCH.REV] [nonce=N] [version=N]
//	                              version=N is that of the response with nonce N
//	ack TYPE [...]                answers the newest response of the type, with the
//	                              names of the last request (state of the world)
//	nack TYPE [says=...] [refused=a,b] [...]
//	feed                          the session gets the newest snapshot
//	wait DURATION                 time passes; the session ticks at its deadlines
//
// What the session answers is shown one effect a line, each response as a client decodes
// it: `+` a resource as name@revision, `-` a removed name.
func TestSession_Conversations(t *testing.T) {
	datadriven.Walk(t, "testdata/conversation", func(t *testing.T, path string) {
		c := newConversation(t)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			return c.run(t, d)
		})
	})
}

type conversation struct {
	now      time.Time
	snap     *snapshot.Snapshot
	version  wire.Version
	sess     *Session
	encoder  *snapshot.Encoder
	types    int // Config.MaxTypes
	subs     int // Config.MaxSubscriptions
	delta    bool
	names    map[string][]string // by type, of the last request
	newest   map[string]uint64   // nonce by type
	versions map[string]string   // by type/name@rev
	answered map[string]string   // version_info by nonce
	ended    error
}

func newConversation(t *testing.T) *conversation {
	return &conversation{
		now:     time.Date(2026, 11, 1, 0, 0, 0, 0, time.UTC),
		snap:    snapshot.Empty("default", 1),
		version: wire.Version{Epoch: 1},
		encoder: snapshot.NewEncoder(snapshot.EncoderConfig{MaxFrame: 600}),
		names:   map[string][]string{}, newest: map[string]uint64{},
		versions: map[string]string{}, answered: map[string]string{},
	}
}

var shortTypes = map[string]string{
	"CDS": wire.ClusterType, "EDS": wire.EndpointType, "SDS": wire.SecretType,
	"ECDS": wire.ExtensionConfigType, "LDS": wire.ListenerType, "RDS": wire.RouteConfigurationType,
	"VHDS": wire.VirtualHostType, "RTDS": wire.RuntimeType, "SRDS": ScopedRouteType, "Manifest": wire.ManifestType,
}

func longType(s string) string {
	if l, ok := shortTypes[s]; ok {
		return l
	}
	return s
}

func shortType(url string) string {
	for s, l := range shortTypes {
		if l == url {
			return s
		}
	}
	return url
}

func (c *conversation) run(t *testing.T, d *datadriven.TestData) string {
	switch d.Cmd {
	case "publish", "replace":
		c.publish(t, d)
		return ""
	case "limits":
		d.MaybeScanArgs(t, "subscriptions", &c.subs)
		d.MaybeScanArgs(t, "types", &c.types)
		return ""
	case "connect":
		return c.connect(t, d)
	case "feed":
		return c.show(t, c.sess.Update(c.now, c.snap))
	case "unready":
		return c.show(t, c.sess.Update(c.now, nil))
	case "wait":
		return c.wait(t, d)
	case "request", "ack", "nack":
		return c.request(t, d)
	}
	t.Fatalf("unknown command %q", d.Cmd)
	return ""
}

func (c *conversation) publish(t *testing.T, d *datadriven.TestData) {
	c.version.Revision++
	d.MaybeScanArgs(t, "epoch", &c.version.Epoch)
	d.MaybeScanArgs(t, "rev", &c.version.Revision)
	var up []snapshot.Upsert
	var remove []compile.Key
	for line := range strings.SplitSeq(d.Input, "\n") {
		f := strings.Fields(line)
		switch {
		case len(f) == 0:
		case f[0] == "-":
			remove = append(remove, compile.Key{TypeURL: longType(f[1]), Name: f[2]})
		default:
			up = append(up, testResource(longType(f[0]), f[1], strings.Join(f[2:], " ")))
		}
	}
	if d.Cmd == "replace" {
		c.snap = c.snap.Replace(c.version, up)
	} else {
		c.snap = c.snap.Apply(c.version, up, remove)
	}
	if rollout := (&musterv1.Rollout{}); d.MaybeScanArgs(t, "rollout", &rollout.Id) {
		if c.version.Revision++; rollout.GetId() == 0 {
			rollout = nil
		}
		c.snap = c.snap.NextStaged(c.version, compile.Delta{}, compile.Delta{}, rollout)
	}
	for _, client := range []compile.View{compile.ViewDelta, compile.ViewSotW, compile.ViewGRPC} {
		for _, typeURL := range c.snap.Types() {
			for r := range c.snap.Set(typeURL, snapshot.View{Client: client}).All() {
				c.versions[fmt.Sprintf("%s/%s@%d", typeURL, r.Name, r.Rev)] = r.Version
			}
		}
	}
}

// testResource makes a resource whose message depends on the content. Clusters take
// their endpoints by EDS unless the content says static, and route configurations
// take virtual hosts by VHDS when it says vhds, and go to the clusters that it names
// with to=.
func testResource(typeURL, name, content string) snapshot.Upsert {
	var m proto.Message
	switch typeURL {
	case wire.ClusterType:
		m = testCluster(name, content)
	case wire.ListenerType:
		if strings.Contains(content, "ads") {
			m = adsListener(name)
			break
		}
		if strings.Contains(content, "ssl=") {
			m = tlsListener(name, content)
			break
		}
		m = &listenerv3.Listener{Name: name, StatPrefix: content, Address: &corev3.Address{Address: &corev3.Address_SocketAddress{
			SocketAddress: &corev3.SocketAddress{Address: "0.0.0.0", PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 9080}},
		}}}
	case wire.RouteConfigurationType:
		rc := &routev3.RouteConfiguration{Name: name, RequestHeadersToRemove: []string{content}}
		if strings.Contains(content, "vhds") {
			rc.Vhds = &routev3.Vhds{ConfigSource: &corev3.ConfigSource{}}
		}
		for word := range strings.FieldsSeq(content) {
			if cluster, ok := strings.CutPrefix(word, "to="); ok {
				rc.VirtualHosts = append(rc.VirtualHosts, &routev3.VirtualHost{Name: cluster, Domains: []string{cluster}, Routes: []*routev3.Route{{
					Action: &routev3.Route_Route{Route: &routev3.RouteAction{ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: cluster}}},
				}}})
			}
		}
		m = rc
	case wire.VirtualHostType:
		m = &routev3.VirtualHost{Name: name, Domains: []string{content}}
	case wire.SecretType:
		m = &tlsv3.Secret{Name: name, Type: &tlsv3.Secret_TlsCertificate{TlsCertificate: &tlsv3.TlsCertificate{CertificateChain: inlineBytes([]byte(content))}}}
	default:
		m = wrapperspb.String(content)
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(err) // a message built above
	}
	return snapshot.Upsert{Key: compile.Key{TypeURL: typeURL, Name: name}, Body: b}
}

// adsListener is one that takes its filter from ADS.
func adsListener(name string) *listenerv3.Listener {
	return &listenerv3.Listener{Name: name, ListenerFilters: []*listenerv3.ListenerFilter{{
		Name: "f", ConfigType: &listenerv3.ListenerFilter_ConfigDiscovery{ConfigDiscovery: &corev3.ExtensionConfigSource{
			ConfigSource: &corev3.ConfigSource{ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}}},
		}},
	}}}
}

// tlsListener has a chain for each ssl=NAME of the content, one with a client CA for each ca=NAME, and the size of kb=N.
func tlsListener(name, content string) *listenerv3.Listener {
	l := &listenerv3.Listener{Name: name}
	for word := range strings.FieldsSeq(content) {
		key, value, _ := strings.Cut(word, "=")
		if kb, _ := strconv.Atoi(value); key == "kb" {
			l.StatPrefix = strings.Repeat("x", kb*1000)
			continue
		}
		context, err := anypb.New(&tlsv3.DownstreamTlsContext{
			RequireClientCertificate: wrapperspb.Bool(key == "ca"),
			CommonTlsContext:         &tlsv3.CommonTlsContext{TlsCertificateSdsSecretConfigs: []*tlsv3.SdsSecretConfig{{Name: value}}},
		})
		if err != nil {
			panic(err) // a message built above
		}
		l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{
			FilterChainMatch: &listenerv3.FilterChainMatch{ServerNames: []string{value}},
			TransportSocket:  &corev3.TransportSocket{ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: context}},
		})
	}
	return l
}

func testCluster(name, content string) *clusterv3.Cluster {
	m := &clusterv3.Cluster{
		Name: name, AltStatName: content,
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS},
		EdsClusterConfig:     &clusterv3.Cluster_EdsClusterConfig{},
	}
	for word := range strings.FieldsSeq(content) {
		if word == "static" {
			m.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
			m.EdsClusterConfig = nil
		}
		if service, ok := strings.CutPrefix(word, "service="); ok {
			m.EdsClusterConfig.ServiceName = service
		}
	}
	return m
}

func (c *conversation) connect(t *testing.T, d *datadriven.TestData) string {
	cl := Client{Family: Envoy}
	began := c.now.Add(-time.Minute)
	errors := false
	for _, arg := range d.CmdArgs {
		switch arg.Key {
		case "delta", "sotw":
			c.delta = arg.Key == "delta"
		case "envoy":
			cl.View.Envoy = true
		case "grpc":
			cl.Family = GRPC
		case "grpc-go":
			cl.Family, cl.Agent = GRPC, "gRPC Go/1.85.0"
		case "muster":
			cl.Family = Muster
		case "other":
			cl.Family = Other
		case "fresh":
			began = c.now
		case "wrapped":
			cl.Wrapped = true
		case "ttl":
			cl.TTL = true
		case "errors":
			errors = true
		case "only":
			cl.OnlyType = longType(arg.Vals[0])
		case "cluster":
			cl.View.Sources = compile.Sources{Cluster: arg.Vals[0], SotW: !c.delta}
		case "listen":
			port, err := strconv.ParseUint(arg.Vals[0], 10, 16)
			if err != nil {
				t.Fatal(err)
			}
			cl.View.Listen.HTTPPort = uint32(port)
		default:
			t.Fatalf("unknown argument %q", arg.Key)
		}
	}
	switch {
	case cl.Family == GRPC:
		cl.View.Client = compile.ViewGRPC
	case c.delta:
		cl.View.Client = compile.ViewDelta
	default:
		cl.View.Client = compile.ViewSotW
	}
	cl.Delta = c.delta
	cfg := &Config{Encoder: c.encoder, ResourceErrors: errors, MaxSubscriptions: c.subs, MaxTypes: c.types, Timing: Timing{}.WithDefaults(),
		Placeholders: PlaceholderSecrets{Certificate: []byte("c"), Key: []byte("k"), Authority: []byte("a")}}
	if cl.TTL {
		cfg.Timing.TTL = 30 * time.Second
		cfg.TTLEncoder = snapshot.NewEncoder(snapshot.EncoderConfig{TTL: 30 * time.Second})
	}
	c.sess = New(cfg, cl, began, c.snap)
	c.ended = nil
	c.names, c.newest = map[string][]string{}, map[string]uint64{}
	return ""
}

func (c *conversation) wait(t *testing.T, d *datadriven.TestData) string {
	dur, err := time.ParseDuration(d.CmdArgs[0].Key)
	if err != nil {
		t.Fatal(err)
	}
	end := c.now.Add(dur)
	var out strings.Builder
	var last time.Time
	for c.ended == nil {
		at := c.sess.Deadline()
		if at.IsZero() || at.After(end) {
			break
		}
		if at.Equal(last) {
			t.Fatalf("the session ticked at its deadline, %v, and has it still", dur-end.Sub(at))
		}
		last = at
		if at.After(c.now) {
			c.now = at
		}
		out.WriteString(c.show(t, c.sess.Tick(c.now)))
	}
	c.now = end
	return out.String()
}

func (c *conversation) request(t *testing.T, d *datadriven.TestData) string {
	if c.ended != nil {
		return "the stream has ended\n"
	}
	var typeURL string
	var names, sub, unsub []string
	init := map[string]string{}
	var st *rpcstatus.Status
	nonce, version := "", ""
	explicitNames := false
	if d.Cmd == "nack" {
		st = &rpcstatus.Status{Code: 3, Message: "refused"}
	}
	for i, arg := range d.CmdArgs {
		vals := strings.FieldsFunc(strings.Join(arg.Vals, ","), func(r rune) bool { return r == ',' })
		for i, v := range vals {
			if v == `""` {
				vals[i] = ""
			}
		}
		switch {
		case i == 0 && len(arg.Vals) == 0:
			typeURL = longType(arg.Key)
			if d.Cmd != "request" {
				nonce = string(appendNonce(nil, c.newest[typeURL]))
			}
		case arg.Key == "names":
			names, explicitNames = vals, true
		case arg.Key == "sub":
			sub = vals
		case arg.Key == "unsub":
			unsub = vals
		case arg.Key == "init":
			for _, v := range vals {
				name, at, _ := strings.Cut(v, "@")
				init[name] = c.versionAt(typeURL, name, at)
			}
		case arg.Key == "nonce":
			nonce = arg.Vals[0]
		case arg.Key == "version":
			version = arg.Vals[0]
			if v, ok := c.answered[version]; ok {
				version = v
			}
		case arg.Key == "says":
			st.Message = strings.ReplaceAll(strings.Join(vals, ", "), "_", " ")
		case arg.Key == "refused":
			for _, name := range vals {
				a, err := anypb.New(&musterv1.Refusal{TypeUrl: typeURL, ResourceName: name, Detail: "bad " + name})
				if err != nil {
					t.Fatal(err)
				}
				st.Details = append(st.Details, a)
			}
		default:
			t.Fatalf("unknown argument %q", arg.Key)
		}
	}
	var m proto.Message
	if c.delta {
		m = &discoveryv3.DeltaDiscoveryRequest{
			TypeUrl: typeURL, ResourceNamesSubscribe: sub, ResourceNamesUnsubscribe: unsub,
			InitialResourceVersions: init, ResponseNonce: nonce, ErrorDetail: st,
		}
	} else {
		if d.Cmd != "request" && !explicitNames {
			names = c.names[typeURL]
		}
		if d.Cmd == "ack" && version == "" {
			version = c.answered[nonce]
		}
		c.names[typeURL] = names
		m = &discoveryv3.DiscoveryRequest{
			TypeUrl: typeURL, ResourceNames: names, ResponseNonce: nonce, VersionInfo: version, ErrorDetail: st,
		}
	}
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
	return c.show(t, c.sess.Request(c.now, &r))
}

// versionAt returns the version of a resource as of a revision, or makes one up
// of an epoch and revision.
func (c *conversation) versionAt(typeURL, name, at string) string {
	if strings.Contains(at, ".") {
		return at + ".AAAAAAAA"
	}
	if v, ok := c.versions[fmt.Sprintf("%s/%s@%s", typeURL, name, at)]; ok {
		return v
	}
	return at
}

// show returns the effects of the session.
func (c *conversation) show(t *testing.T, err error) string {
	var out strings.Builder
	for _, e := range c.sess.Effects() {
		switch {
		case e.Frame != nil:
			out.WriteString(c.showResponse(t, e) + "\n")
		case e.Acked != nil:
			fmt.Fprintf(&out, "acked %s %s", shortType(e.Acked.TypeURL), e.Acked.Version)
			if len(e.Acked.Cleared) > 0 {
				slices.Sort(e.Acked.Cleared)
				fmt.Fprintf(&out, " cleared %s", strings.Join(e.Acked.Cleared, " "))
			}
			out.WriteString("\n")
		case e.Cleared != nil:
			fmt.Fprintf(&out, "cleared %s %s\n", shortType(e.Cleared.TypeURL), strings.Join(e.Cleared.Names, " "))
		case e.Nacked != nil:
			fmt.Fprintf(&out, "NACKED %s %q:", shortType(e.Nacked.TypeURL), e.Nacked.Detail)
			for _, r := range e.Nacked.Refused {
				fmt.Fprintf(&out, " %s@%d", r.Name, r.Rev)
				if r.Serving != "" {
					v, _, _ := wire.ParseVersion(r.Serving)
					fmt.Fprintf(&out, " (keeps %d)", v.Revision)
				}
				if r.Detail != "" {
					fmt.Fprintf(&out, " (%s)", r.Detail)
				}
			}
			out.WriteString("\n")
		case e.RefusedType != "":
		case e.Subscribed != nil:
			fmt.Fprintf(&out, "subscribed %s", shortType(e.Subscribed.TypeURL))
			if e.Subscribed.Wildcard {
				out.WriteString(" *")
			}
			fmt.Fprintf(&out, " %d\n", e.Subscribed.Names)
		case e.Ahead != wire.Version{}:
			fmt.Fprintf(&out, "ahead %s\n", e.Ahead)
		default:
			fmt.Fprintf(&out, "synced %s\n", e.Synced)
		}
	}
	if err != nil {
		c.ended = err
		fmt.Fprintf(&out, "END %s: %s\n", status.Code(err), status.Convert(err).Message())
	}
	return out.String()
}

// showResponse decodes a response as a client does, and checks what every
// response must be.
func (c *conversation) showResponse(t *testing.T, e Effect) string {
	encoded := append(slices.Clone(e.Frame.Bytes), NonceField(e.Nonce)...)
	typeURL, names := "", []string{}
	var nonce, line string
	rev := func(version string) string {
		v, content, ok := wire.ParseVersion(version)
		if !ok {
			return version
		}
		if len(content) > 8 {
			return fmt.Sprint(v.Revision, content[8:9])
		}
		return strconv.FormatUint(v.Revision, 10)
	}
	if c.delta {
		m := &discoveryv3.DeltaDiscoveryResponse{}
		if err := proto.Unmarshal(encoded, m); err != nil {
			t.Fatal(err)
		}
		typeURL, nonce = m.GetTypeUrl(), m.GetNonce()
		slices.SortFunc(m.GetResources(), func(a, b *discoveryv3.Resource) int { return strings.Compare(a.GetName(), b.GetName()) })
		for _, r := range m.GetResources() {
			names = append(names, r.GetName())
			if r.GetResource() == nil {
				line += fmt.Sprintf(" ~%s@%s/%s", r.GetName(), rev(r.GetVersion()), r.GetTtl().AsDuration())
				continue
			}
			line += fmt.Sprintf(" +%s@%s", r.GetName(), rev(r.GetVersion()))
			if r.GetTtl() != nil {
				line += "/" + r.GetTtl().AsDuration().String()
			}
			if got := r.GetResource().GetTypeUrl(); got != typeURL {
				t.Errorf("a resource of type %q in a response of %q", got, typeURL)
			}
		}
		slices.Sort(m.GetRemovedResources())
		for _, name := range m.GetRemovedResources() {
			names = append(names, name)
			line += " -" + name
		}
		line += showErrors(m.GetResourceErrors())
	} else {
		m := &discoveryv3.DiscoveryResponse{}
		if err := proto.Unmarshal(encoded, m); err != nil {
			t.Fatal(err)
		}
		typeURL, nonce = m.GetTypeUrl(), m.GetNonce()
		c.answered[nonce] = m.GetVersionInfo()
		line = " v" + rev(m.GetVersionInfo())
		var items []string
		for i, a := range m.GetResources() {
			r, ttl := e.Frame.Upserts[i], ""
			switch a.GetTypeUrl() {
			case typeURL:
			case "type.googleapis.com/envoy.service.discovery.v3.Resource":
				w := &discoveryv3.Resource{}
				if err := a.UnmarshalTo(w); err != nil {
					t.Fatal(err)
				}
				ttl = ""
				if w.GetTtl() != nil {
					ttl = "/" + w.GetTtl().AsDuration().String()
				}
				if a = w.GetResource(); a == nil {
					items = append(items, fmt.Sprintf(" ~%s@%s%s", w.GetName(), rev(w.GetVersion()), ttl))
					continue
				}
			default:
				t.Errorf("a resource of type %q in a response of %q", a.GetTypeUrl(), typeURL)
			}
			if string(a.GetValue()) != string(r.Body) {
				t.Errorf("the response does not hold the body of %s", r.Name)
			}
			names = append(names, r.Name)
			items = append(items, fmt.Sprintf(" +%s@%s%s", r.Name, rev(r.Version), ttl))
		}
		slices.Sort(items)
		line += strings.Join(items, "") + showErrors(m.GetResourceErrors())
	}
	slices.Sort(names)
	if n := len(slices.Compact(names)); n != len(names) {
		t.Errorf("a name twice in a response of %s", typeURL)
	}
	n, ok := parseNonce([]byte(nonce))
	if !ok {
		t.Errorf("nonce %q", nonce)
	}
	c.newest[typeURL] = n
	return fmt.Sprintf("-> %s %s%s", shortType(typeURL), nonce, line)
}

func showErrors(errors []*discoveryv3.ResourceError) string {
	var out []string
	for _, e := range errors {
		out = append(out, fmt.Sprintf(" !%s:%s", e.GetResourceName().GetName(), codes.Code(e.GetErrorDetail().GetCode())))
	}
	slices.Sort(out)
	return strings.Join(out, "")
}
