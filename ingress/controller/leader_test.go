package controller

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// fakeServer has one group, whose data plane acknowledges every revision at once.
type fakeServer struct {
	grpc.ClientConnInterface
	group     *musterv1.Group
	resources map[resource.Key]*musterv1.Resource
	// refuses returns the field for which an object is refused, if it is; after a slash, that of a stored object.
	refuses func(*musterv1.Resource) string
	// down fails all calls, and readOnly those that write.
	down, readOnly bool
	commits        int
	// lag is the number of revisions that the data plane has not acknowledged.
	lag uint64
	// quota limits the number of hosts of all routes, if it is not 0.
	quota int
	// checksReferences refuses to leave an object without what it refers to.
	checksReferences bool
}

func (s *fakeServer) Invoke(_ context.Context, _ string, request, response any, _ ...grpc.CallOption) error {
	if s.down {
		return status.Error(codes.Unavailable, "down")
	}
	switch response := response.(type) {
	case *musterv1.GetServerInfoResponse:
		response.Level = uint32(release.Current)
	case *musterv1.GetGroupResponse:
		response.Group = proto.CloneOf(s.group)
	case *musterv1.UpdateGroupResponse:
		s.group.ManagedBy = request.(*musterv1.UpdateGroupRequest).Group.ManagedBy
	case *musterv1.GetResourceResponse:
		response.Resource = &musterv1.StoredResource{Resource: s.resources[resource.KeyFromProto(request.(*musterv1.GetResourceRequest).Key)]}
	case *musterv1.ListResourcesResponse:
		response.Revision = s.group.Revision
		for key, r := range s.resources {
			if slices.Contains(managedKinds, key.Kind) {
				response.Resources = append(response.Resources, &musterv1.StoredResource{Resource: r, Digest: resource.Digest(r)})
			}
		}
	case *musterv1.ListDataPlanesResponse:
		response.DataPlanes = []*musterv1.DataPlane{{Id: "envoy", Revision: s.group.Revision - s.lag}}
	case *musterv1.CommitResponse:
		defer func() { response.Revision = s.group.Revision }()
		return s.commit(request.(*musterv1.CommitRequest))
	}
	return nil
}

func (s *fakeServer) commit(req *musterv1.CommitRequest) error {
	s.commits++
	if s.readOnly {
		return status.Error(codes.PermissionDenied, "a viewer cannot write")
	}
	bad := &errdetails.BadRequest{}
	for i, c := range req.Changes {
		if field := s.refuses(c.GetPut()); field != "" {
			path, stored := strings.CutPrefix(field, "/")
			if !stored {
				path = fmt.Sprintf("changes[%d].put.%s", i, field)
			}
			bad.FieldViolations = append(bad.FieldViolations, &errdetails.BadRequest_FieldViolation{Field: path, Description: "is refused"})
		}
	}
	if len(bad.FieldViolations) > 0 {
		refusal, _ := status.New(codes.InvalidArgument, "").WithDetails(bad)
		return refusal.Err()
	}
	after := s.resources
	if s.quota > 0 || s.checksReferences {
		after = maps.Clone(after)
	}
	for _, c := range req.Changes {
		delete(after, keyOf(c))
		if c.GetPut() != nil {
			after[keyOf(c)] = c.GetPut()
		}
	}
	if s.quota > 0 && hostsIn(after) > s.quota {
		return status.Error(codes.ResourceExhausted, "over quota")
	}
	if s.checksReferences {
		if err := danglingReferences(after, req.Changes); err != nil {
			return err
		}
	}
	s.resources = after
	if !req.DryRun {
		s.group.Revision++
	}
	return nil
}

// fakeKube records patches of status and Events, by the name of their object.
type fakeKube struct {
	dynamic.NamespaceableResourceInterface
	mu       sync.Mutex
	statuses map[string]any
	events   map[string]string
}

func (k *fakeKube) Resource(schema.GroupVersionResource) dynamic.NamespaceableResourceInterface {
	return k
}

func (k *fakeKube) Namespace(string) dynamic.ResourceInterface { return k }

func (k *fakeKube) Patch(_ context.Context, name string, _ types.PatchType, data []byte, _ metav1.PatchOptions, status ...string) (*unstructured.Unstructured, error) {
	if len(status) == 0 { // the Service of a Gateway
		return &unstructured.Unstructured{}, nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	var patch []object
	err := json.Unmarshal(data, &patch)
	k.statuses[name] = patch[1]["value"]
	return nil, err
}

func (k *fakeKube) Create(_ context.Context, event *unstructured.Unstructured, _ metav1.CreateOptions, _ ...string) (*unstructured.Unstructured, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	name, _, err := unstructured.NestedString(event.Object, "involvedObject", "name")
	k.events[name] += fmt.Sprintln(event.Object["reason"], event.Object["message"])
	return nil, err
}

// rig is a leader whose informers, timers and goroutines are replaced by calls.
type rig struct {
	testing.TB
	*leader
	server *fakeServer
	kube   *fakeKube
}

func newRig(t testing.TB, cfg Config) *rig {
	r := &rig{TB: t, kube: &fakeKube{statuses: map[string]any{}, events: map[string]string{}}, server: &fakeServer{
		group:     &musterv1.Group{Id: "edge", Type: state.TypeIngressController},
		resources: map[resource.Key]*musterv1.Resource{}, refuses: func(*musterv1.Resource) string { return "" },
	}}
	cfg.Kube, cfg.Admin, cfg.Logger, cfg.Group, cfg.Namespace, cfg.Service = r.kube, r.server, slog.New(slog.DiscardHandler), "edge", "muster", "envoy"
	c, err := New(cfg)
	r.check(err)
	for _, kind := range translate.Kinds() {
		c.watcher.listed(kind, schema.GroupVersionResource{})
	}
	r.leader = c.newLeader()
	r.inform(`{kind: IngressClass, metadata: {name: muster}, spec: {controller: github.com/musterhq/muster/edge}}`)
	r.inform(`{kind: Service, metadata: {namespace: muster, name: envoy}, spec: {clusterIPs: [10.96.0.1]}}`)
	return r
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// inform does what an informer does with a new version of an object.
func (r *rig) inform(manifest string) {
	var fields object
	r.check(yaml.Unmarshal([]byte(manifest), &fields))
	kinds := translate.Kinds()
	kind := kinds[slices.IndexFunc(kinds, func(k translate.Kind) bool { return k.Name == fields["kind"] })]
	fields["apiVersion"] = strings.TrimPrefix(kind.Group+"/"+kind.Versions[0], "/")
	o := r.watcher.decode(kind, &unstructured.Unstructured{Object: fields})
	r.watcher.set(kind, o, o)
}

// work writes the group and then status.
func (r *rig) work() {
	r.Helper()
	r.check(r.round(r.Context(), false))
	_, err := r.reporter.round(r.Context())
	r.check(err)
}

func ingress(namespace, name, host, path, annotations, status string) string {
	return fmt.Sprintf(`{kind: Ingress, metadata: {namespace: %s, name: %s, generation: 1, annotations: {%s}}, status: {%s}, spec: {ingressClassName: muster,
  tls: [{hosts: ["*.tls.test"], secretName: tls}], rules: [{host: %s, http: {paths: [{path: %s, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}`,
		namespace, name, annotations, status, host, path)
}

func (r *rig) namespace(name string) {
	s := r.options.FallbackCertificate
	data, err := json.Marshal(map[string][]byte{"tls.crt": []byte(s.Cert), "tls.key": []byte(s.Key)})
	r.check(err)
	r.inform(fmt.Sprintf(`{kind: Secret, metadata: {namespace: %s, name: tls}, data: %s}`, name, data))
	r.inform(fmt.Sprintf(`{kind: Service, metadata: {namespace: %s, name: web}, spec: {ports: [{port: 80}]}}`, name))
}

// layouts return the namespace, host and path of the nth Ingress.
func layouts() map[string]func(n int) (namespace, host, path string) {
	return map[string]func(int) (string, string, string){
		"one namespace":   func(n int) (string, string, string) { return "shop", fmt.Sprintf("h%d.tls.test", n), "/" },
		"many namespaces": func(n int) (string, string, string) { return fmt.Sprint("n", n), fmt.Sprintf("h%d.tls.test", n), "/" },
		"one host":        func(n int) (string, string, string) { return "shop", "shop.tls.test", fmt.Sprint("/p", n) },
	}
}

// oneMore returns a function that takes one more Ingress beside others from its event to the event for
// its status, and one that removes it again.
func oneMore(t testing.TB, layout func(int) (string, string, string), others int) (add, remove func()) {
	r := newRig(t, Config{})
	for n := range others + 1 {
		namespace, host, path := layout(n)
		r.namespace(namespace)
		if n < others {
			r.inform(ingress(namespace, fmt.Sprint("i", n), host, path, "", ""))
		}
	}
	r.work()
	namespace, host, path := layout(others)
	add = func() {
		revision := r.server.group.Revision
		r.inform(ingress(namespace, "more", host, path, "", ""))
		r.work()
		if r.server.group.Revision != revision+1 || r.kube.statuses["more"] == nil {
			t.Fatalf("the Ingress is not served: %s", r.kube.events["more"])
		}
		r.inform(ingress(namespace, "more", host, path, "", "loadBalancer: {ingress: [{ip: 10.96.0.1}]}"))
		r.work()
	}
	return add, func() {
		delete(r.kube.statuses, "more")
		r.watcher.set(translate.Kind{Name: "Ingress"}, &metav1.ObjectMeta{Namespace: namespace, Name: "more"}, nil)
		r.work()
	}
}

func TestLeader_OneMoreIngressAllocatesTheSameBesideMany(t *testing.T) {
	for name, layout := range layouts() {
		allocations := func(others int) float64 {
			add, remove := oneMore(t, layout, others)
			return testing.AllocsPerRun(5, func() { add(); remove() })
		}
		if few, many := allocations(10), allocations(300); many > 1.1*few {
			t.Errorf("%s: %.0f allocations beside 10, %.0f beside 300", name, few, many)
		}
	}
}

// BenchmarkOneMoreIngress alternates between both sizes, so that their ratio holds on a busy machine.
func BenchmarkOneMoreIngress(b *testing.B) {
	for _, name := range slices.Sorted(maps.Keys(layouts())) {
		b.Run(name, func(b *testing.B) {
			var add, remove [2]func()
			var spent [2]time.Duration
			for i, others := range []int{10, 1000} {
				add[i], remove[i] = oneMore(b, layouts()[name], others)
			}
			for b.Loop() {
				for i := range spent {
					start := time.Now()
					add[i]()
					spent[i] += time.Since(start)
					remove[i]()
				}
			}
			b.ReportMetric(float64(spent[0].Microseconds())/float64(b.N), "µs/beside-10")
			b.ReportMetric(float64(spent[1].Microseconds())/float64(b.N), "µs/beside-1000")
			b.ReportMetric(float64(spent[1])/float64(spent[0]), "ratio")
		})
	}
}

// routes returns the hosts of the group's routes, each with whether it is closed.
func (r *rig) routes() string {
	var lines []string
	for _, stored := range r.server.resources {
		if route := stored.GetRoute(); route != nil && route.GetPriority() >= 0 {
			lines = append(lines, route.Hosts[0]+map[bool]string{true: " closed"}[route.Plugins["mocking"] != nil])
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, ", ")
}

func TestLeader_ARefusedGuardClosesLaterRoutesUntilItIsAccepted(t *testing.T) {
	r := newRig(t, Config{})
	r.server.refuses = func(put *musterv1.Resource) string {
		return map[bool]string{true: "ssl.client.depth"}[put.GetSsl().GetClient().GetDepth() == 5]
	}
	r.namespace("a")
	r.namespace("b")
	demand := func(depth int) {
		r.inform(fmt.Sprintf(`{kind: ApisixTls, metadata: {namespace: a, name: tls}, spec: {ingressClassName: muster, hosts: [a.test], secret: {name: tls},
  client: {caSecret: {name: ca}, depth: %d}}}`, depth))
	}
	data, err := json.Marshal([]byte(r.options.FallbackCertificate.Cert))
	r.check(err)
	r.inform(`{kind: Secret, metadata: {namespace: a, name: ca}, data: {ca.crt: ` + string(data) + `}}`)
	demand(5)
	r.work()

	commits := r.server.commits
	r.inform(ingress("b", "later", "a.test", "/", "", ""))
	r.inform(ingress("b", "other", "b.test", "/", "", ""))
	r.work()
	if got := r.routes(); got != "a.test closed, b.test" || r.server.commits != commits+1 {
		t.Errorf("%s, after %d commits", got, r.server.commits-commits)
	}
	if !strings.Contains(r.kube.events["later"], "ssl.client.depth: is refused") || r.kube.statuses["later"] != nil || r.kube.statuses["other"] == nil {
		t.Errorf("Events %v, status %v", r.kube.events, r.kube.statuses)
	}

	demand(2)
	r.work()
	if got := r.routes(); got != "a.test, b.test" || r.kube.statuses["later"] == nil {
		t.Errorf("%s, status %v", got, r.kube.statuses)
	}
}

func TestLeader_ADeletedClassCountsForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Config{})
		r.namespace("a")
		r.inform(ingress("a", "web", "a.test", "/", "", ""))
		remove := func() { r.watcher.set(translate.Kind{Name: "IngressClass"}, &metav1.ObjectMeta{Name: "muster"}, nil) }
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			r.work()
			if r.routes() != want {
				t.Fatalf("got %q, want %q", r.routes(), want)
			}
		}
		remove() // before the first round, as for a standby that takes over
		after(classGrace/2, "a.test")
		r.inform(`{kind: IngressClass, metadata: {name: muster}, spec: {controller: github.com/musterhq/muster/edge}}`)
		after(classGrace, "a.test")
		remove()
		after(classGrace/2, "a.test")
		after(classGrace, "")
	})
}

func TestLeader_RemovesOnlyThePluginMetadataOfGatewayProxies(t *testing.T) {
	r := newRig(t, Config{})
	manual := &musterv1.Resource{Kind: &musterv1.Resource_PluginMetadata{PluginMetadata: &musterv1.PluginMetadata{Id: "file-logger"}}}
	r.server.resources[resource.KeyOf(manual)] = manual
	r.inform(`{kind: IngressClass, metadata: {name: muster}, spec: {controller: github.com/musterhq/muster/edge,
  parameters: {apiGroup: apisix.apache.org, kind: GatewayProxy, namespace: a, name: all}}}`)
	for _, metadata := range []string{"http-logger: {log_format: {host: $host}}", ""} {
		r.inform(`{kind: GatewayProxy, metadata: {namespace: a, name: all}, spec: {pluginMetadata: {` + metadata + `}}}`)
		r.work()
		written := r.server.resources[resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_METADATA, ID: "http-logger"}] != nil
		if written != (metadata != "") || r.server.resources[resource.KeyOf(manual)] == nil {
			t.Errorf("with %q the group has %v", metadata, sortedKeys(r.server.resources))
		}
	}
}

func TestLeader_ARefusedStreamRuleGetsNoConnections(t *testing.T) {
	r := newRig(t, Config{})
	r.namespace("a")
	r.server.refuses = func(object *musterv1.Resource) string {
		if len(object.GetStreamRoute().GetPlugins()) > 0 {
			return "stream_route.plugins"
		}
		return ""
	}
	r.inform(`{kind: Service, metadata: {namespace: a, name: db}, spec: {type: ExternalName, externalName: db.test}}`)
	for nodes, plugins := range []string{1: "", 0: "{name: ip-restriction, config: {whitelist: [10.0.0.1]}}"} {
		r.inform(`{kind: ApisixRoute, metadata: {namespace: a, name: db}, spec: {ingressClassName: muster,
  stream: [{name: db, protocol: TCP, match: {ingressPort: 3306}, backend: {serviceName: db, servicePort: 3306}, plugins: [` + plugins + `]}]}}`)
		r.work()
		keys := slices.DeleteFunc(sortedKeys(r.server.resources), func(key resource.Key) bool { return key.Kind != musterv1.Kind_KIND_STREAM_ROUTE })
		if len(keys) != 1 || len(r.server.resources[keys[0]].GetStreamRoute().GetUpstream().GetNodes()) != nodes {
			t.Errorf("with %q the group has %v", plugins, r.server.resources)
		}
	}
}

func TestLeader_WritesOnlyTheSettingsThatItIsGiven(t *testing.T) {
	proxies := &musterv1.TrustedProxies{Addresses: []string{"10.0.0.0/8"}}
	log := &musterv1.AccessLog{Enabled: new(true)}
	for name, c := range map[string]struct {
		cfg          Config
		stored, want *musterv1.Settings
		revisions    uint64
	}{
		"an empty group gets a revision": {want: &musterv1.Settings{}, revisions: 1},
		"no flags":                       {stored: &musterv1.Settings{TrustedProxies: proxies}, want: &musterv1.Settings{TrustedProxies: proxies}},
		"the same":                       {cfg: Config{ProxyProtocol: new(false)}, stored: &musterv1.Settings{}, want: &musterv1.Settings{}},
		"added": {
			Config{TrustedProxies: proxies, ProxyProtocol: new(true)},
			&musterv1.Settings{AccessLog: log}, &musterv1.Settings{AccessLog: log, TrustedProxies: proxies, ProxyProtocol: new(true)}, 1,
		},
		"removed": {Config{TrustedProxies: &musterv1.TrustedProxies{}}, &musterv1.Settings{TrustedProxies: proxies}, &musterv1.Settings{}, 1},
	} {
		r := newRig(t, c.cfg)
		if c.stored != nil {
			r.server.group.Revision, r.server.resources[resource.SettingsKey()] = 7, Config{}.settings(c.stored)
		}
		before := r.server.group.Revision
		r.work()
		r.check(r.round(t.Context(), true))
		if got := r.server.resources[resource.SettingsKey()].GetSettings(); !proto.Equal(got, c.want) || r.server.group.Revision-before != c.revisions {
			t.Errorf("%s: %v, after %d revisions", name, got, r.server.group.Revision-before)
		}
	}
}

func TestLeader_KeepsEscapedSlashes(t *testing.T) {
	r := newRig(t, Config{KeepEscapedSlashes: new(true), ProxyProtocol: new(true), TrustedProxies: &musterv1.TrustedProxies{Addresses: []string{"10.0.0.0/8"}}})
	r.check(r.round(t.Context(), true))
	if s := r.server.resources[resource.SettingsKey()].GetSettings(); s.KeepEscapedSlashes != nil || !s.GetProxyProtocol() {
		t.Errorf("the settings are %v", s)
	}
	off := Config{KeepEscapedSlashes: new(false)}.settings(r.server.resources[resource.SettingsKey()].GetSettings())
	if resource.KeepsSlashes(off.GetSettings()) {
		t.Errorf("turned off, the settings are %v", off)
	}
	if on := (Config{KeepEscapedSlashes: new(true)}).settings(off.GetSettings()); !resource.KeepsSlashes(on.GetSettings()) {
		t.Errorf("turned on again, the settings are %v", on)
	}
}

func TestLeader_RefusedEscapedSlashesHoldUpNoOtherSetting(t *testing.T) {
	r := newRig(t, Config{KeepEscapedSlashes: new(true), ProxyProtocol: new(true), TrustedProxies: &musterv1.TrustedProxies{Addresses: []string{"10.0.0.0/8"}}})
	var log strings.Builder
	r.group.log = slog.New(slog.NewTextHandler(&log, nil))
	r.server.resources[resource.SettingsKey()] = Config{KeepEscapedSlashes: new(false)}.settings(nil)
	r.server.refuses = func(put *musterv1.Resource) string {
		return map[bool]string{true: "settings.keep_escaped_slashes"}[put.GetSettings().GetKeepEscapedSlashes()]
	}
	r.work()
	if s := r.server.resources[resource.SettingsKey()].GetSettings(); !s.GetProxyProtocol() || !strings.Contains(log.String(), "keep_escaped_slashes: is refused") {
		t.Errorf("settings %v, log:\n%s", s, &log)
	}
}

func TestLeader_LeavesTheCharsetAsItIs(t *testing.T) {
	for _, stored := range []string{"", "iso-8859-1"} {
		r := newRig(t, Config{})
		r.server.resources[resource.SettingsKey()] = Config{}.settings(&musterv1.Settings{Charset: stored})
		r.check(r.round(t.Context(), true))
		if got := r.server.resources[resource.SettingsKey()].GetSettings().GetCharset(); got != stored {
			t.Errorf("the charset %q became %q", stored, got)
		}
	}
}

// Servers find some faults of a plugin config only when a route uses it.
func TestLeader_ARefusedConditionClosesOnlyItsRoute(t *testing.T) {
	for name, rule := range map[string]string{
		"in the match":              "match: {hosts: [a.test], paths: [/*], exprs: [{subject: {scope: Header, name: Connection}, op: Equal, value: close}]}",
		"in a stored plugin config": "match: {hosts: [a.test], paths: [/*]}, plugin_config_name: keys",
	} {
		r := newRig(t, Config{})
		r.server.refuses = func(put *musterv1.Resource) string {
			if route := put.GetRoute(); route.GetPluginConfigId() != "" {
				return "/plugin_config/a_keys.plugins.key-auth._meta.filter[0]"
			} else if route.GetVars() != nil {
				return "route.vars[0]"
			}
			return ""
		}
		r.namespace("a")
		r.inform(`{kind: ApisixPluginConfig, metadata: {namespace: a, name: keys}, spec: {ingressClassName: muster,
  plugins: [{name: key-auth, config: {_meta: {filter: [[arg_private, "==", true]]}}}]}}`)
		r.work()
		r.inform(`{kind: ApisixRoute, metadata: {namespace: a, name: route}, spec: {ingressClassName: muster,
  http: [{name: r, backends: [{serviceName: web, servicePort: 80}], ` + rule + `}]}}`)
		r.inform(ingress("a", "other", "b.test", "/", "", ""))
		r.work()
		if got, state := r.routes(), fmt.Sprint(r.kube.statuses["route"]); got != "a.test closed, b.test" || !strings.Contains(state, "is refused") {
			t.Errorf("%s: %s; status %s", name, got, state)
		}
	}
}

func TestLeader_ARefusedClientCAClosesTheStreamsOfItsHost(t *testing.T) {
	r := newRig(t, Config{})
	r.namespace("a")
	r.server.refuses = func(put *musterv1.Resource) string {
		return map[bool]string{true: "ssl.client.depth"}[put.GetSsl().GetClient().GetDepth() == 5]
	}
	data, err := json.Marshal([]byte(r.options.FallbackCertificate.Cert))
	r.check(err)
	r.inform(`{kind: Secret, metadata: {namespace: a, name: ca}, data: {ca.crt: ` + string(data) + `}}`)
	r.inform(`{kind: Service, metadata: {namespace: a, name: db}, spec: {type: ExternalName, externalName: db.test}}`)
	r.inform(`{kind: ApisixRoute, metadata: {namespace: a, name: db}, spec: {ingressClassName: muster,
  stream: [{name: db, protocol: TCP, match: {ingressPort: 3306, host: a.test}, backend: {serviceName: db, servicePort: 3306}}]}}`)
	for _, c := range []struct{ depth, nodes int }{{2, 1}, {5, 0}, {3, 1}} {
		r.inform(fmt.Sprintf(`{kind: ApisixTls, metadata: {namespace: a, name: tls, generation: %d}, spec: {ingressClassName: muster, hosts: [a.test], secret: {name: tls},
  client: {caSecret: {name: ca}, depth: %[1]d}}}`, c.depth))
		r.work()
		nodes := 0
		for _, stored := range r.server.resources {
			nodes += len(stored.GetStreamRoute().GetUpstream().GetNodes())
		}
		if nodes != c.nodes {
			t.Errorf("with the depth %d the stream has %d nodes", c.depth, nodes)
		}
	}
}

func TestNew_RefusesInvalidConfigurations(t *testing.T) {
	for want, cfg := range map[string]Config{
		"trusted_proxies.addresses[0]": {TrustedProxies: &musterv1.TrustedProxies{Addresses: []string{"balancer"}}},
		"NAMESPACE/NAME":               {DefaultCertificate: "tls"},
	} {
		if _, err := New(cfg); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestController_IsReadyOnlyIfItCouldWrite(t *testing.T) {
	for want, change := range map[string]func(*fakeServer){
		"<nil>":                 func(*fakeServer) {},
		"down":                  func(s *fakeServer) { s.down = true },
		"a viewer cannot write": func(s *fakeServer) { s.readOnly = true },
		"managed by manual":     func(s *fakeServer) { s.group.ManagedBy = new(state.ManagedManually) },
		"is of type":            func(s *fakeServer) { s.group.Type = "api7_gateway" },
	} {
		r := newRig(t, Config{})
		change(r.server)
		if r.Ready() {
			t.Error("ready before the first probe")
		}
		ready := r.probeOnce(t.Context()) == nil
		scrape := httptest.NewRecorder()
		r.Metrics().ServeHTTP(scrape, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		if !strings.Contains(fmt.Sprint(r.Unready()), want) || strings.Contains(scrape.Body.String(), "\nmuster_ingress_ready 1") != ready || r.server.group.Revision != 0 {
			t.Errorf("got %v, want %s", r.Unready(), want)
		}
	}
}
