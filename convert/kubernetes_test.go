package convert_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/internal/testmanifests"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// novelty is the name of what no gateway has.
const novelty = "novelty"

// addition is a way to add something unknown to a manifest.
type addition struct {
	to    map[string]any
	name  string
	value any
}

func additionsTo(object map[string]any) (all []addition) {
	kind, _ := object["kind"].(string)
	if !slices.Contains([]string{"Ingress", "HTTPRoute", "GRPCRoute", "Gateway", "ApisixRoute", "ApisixPluginConfig", "ApisixConsumer", "ApisixTls", "ApisixGlobalRule", "GatewayProxy"}, kind) {
		return nil
	}
	metadata := object["metadata"].(map[string]any)
	annotations, _ := metadata["annotations"].(map[string]any)
	if annotations == nil {
		annotations = map[string]any{}
		metadata["annotations"] = annotations
	}
	for _, domain := range []string{"nginx.ingress.kubernetes.io", "k8s.apisix.apache.org", "konghq.com"} {
		all = append(all, addition{annotations, domain + "/" + novelty, "on"})
	}
	if snippet := "nginx.ingress.kubernetes.io/configuration-snippet"; kind == "Ingress" && annotations["nginx.ingress.kubernetes.io/canary"] == nil {
		before, _ := annotations[snippet].(string)
		all = append(all, addition{annotations, snippet, before + "\n" + novelty + " on;"})
	}
	var visit func(v any)
	visit = func(v any) {
		switch v := v.(type) {
		case []any:
			for _, item := range v {
				visit(item)
			}
		case map[string]any:
			all = append(all, addition{v, novelty, "on"})
			for _, name := range slices.Sorted(maps.Keys(v)) {
				if list, isList := v[name].([]any); isList && name == "plugins" {
					all = append(all, addition{v, name, append(slices.Clone(list), map[string]any{"name": novelty, "enable": true})})
				}
				// The plugin set checks the fields of plugins.
				if !slices.Contains([]string{"config", "authParameter", "keyAuth", "jwtAuth", "provider", "pluginMetadata"}, name) {
					visit(v[name])
				}
			}
		}
	}
	visit(object["spec"])
	return append(all, addition{object, novelty, "on"}, addition{metadata, novelty, "on"})
}

func convertObjects(t *testing.T, objects []any) *convert.Result {
	t.Helper()
	data, err := json.MarshalIndent(map[string]any{"apiVersion": "v1", "kind": "List", "items": objects}, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	result, err := convert.Files([]convert.File{{Name: "all.json", Data: data}}, convert.Options{Plugins: lacking{novelty}})
	if err != nil {
		t.Fatal(err)
	}
	return result
}

// guardsByMatch returns the access controls for each URI that routes match, "closed" for closed routes.
// Routes that only choose a canary's side are left out: they have those of the route beside them.
func guardsByMatch(resources []*musterv1.Resource) map[string]string {
	parents, guards := map[string]*musterv1.Service{}, map[string]string{}
	for _, r := range resources {
		if s := r.GetService(); s != nil {
			parents[s.GetId()] = s
		} else if c := r.GetPluginConfig(); c != nil {
			parents[c.GetId()] = &musterv1.Service{Plugins: c.GetPlugins()}
		}
	}
	for _, object := range resources {
		r := object.GetRoute()
		if r == nil || strings.Contains(r.GetName(), " canary") || strings.Contains(r.GetName(), " stable") {
			continue
		}
		s, found := parents[r.GetServiceId()], map[string]any{}
		state := ""
		for _, plugins := range []*musterv1.Service{s, parents[r.GetPluginConfigId()], {Plugins: r.GetPlugins()}} {
			if closed.Is(plugins.GetPlugins()) {
				state = "closed"
			}
			for name, config := range plugins.GetPlugins() {
				if convert.IsGuard(name) {
					found[name] = config.AsMap()
				}
			}
		}
		if state == "" {
			state = fmt.Sprint(found)
		}
		for _, uri := range r.GetUris() {
			guards[fmt.Sprint(slices.Concat(s.GetHosts(), r.GetHosts()), uri, r.GetMethods(), r.GetVars().AsSlice(), r.GetPriority())] = state
		}
	}
	return guards
}

// byPosition replaces the priority in each match by its position among the equal matches: a canary lowers the
// priorities of the routes behind it.
func byPosition(guards map[string]string) map[string]string {
	priorities, out := map[string][]int{}, map[string]string{}
	for key := range guards {
		at := strings.LastIndexByte(key, ' ')
		priority, _ := strconv.Atoi(key[at+1:])
		priorities[key[:at]] = append(priorities[key[:at]], priority)
	}
	for match, all := range priorities {
		for position, priority := range slices.Sorted(slices.Values(all)) {
			out[fmt.Sprint(match, " #", position)] = guards[fmt.Sprint(match, " ", priority)]
		}
	}
	return out
}

// TestKubernetes_UnknownPartsAreReportedAndOpenNothing adds unknown annotations, directives, fields and
// plugins, each alone and then in seeded combinations.
func TestKubernetes_UnknownPartsAreReportedAndOpenNothing(t *testing.T) {
	testmode.SkipIfShort(t)
	sets := testmanifests.Sets(t, "..")
	if len(sets) < 10 {
		t.Fatalf("only %d files have manifests", len(sets))
	}
	for name, objects := range sets {
		t.Run(filepath.Base(name), func(t *testing.T) {
			var additions []addition
			for _, object := range objects {
				additions = append(additions, additionsTo(object.(map[string]any))...)
			}
			base := convertObjects(t, objects)
			before := byPosition(guardsByMatch(base.Resources))
			try := func(chosen ...addition) {
				for _, a := range chosen {
					was, had := a.to[a.name]
					a.to[a.name] = a.value
					defer func() {
						a.to[a.name] = was
						if !had {
							delete(a.to, a.name)
						}
					}()
				}
				result := convertObjects(t, objects)
				if !strings.Contains(result.Problems.Error(), novelty) && !isSkipped(base, objects, chosen[0]) {
					t.Errorf("%v is not reported", chosen[0].to)
				}
				after := byPosition(guardsByMatch(result.Resources))
				for match, guards := range after {
					if guards != "closed" && guards != before[match] {
						t.Errorf("with %v, %s has %s instead of %q", chosen[0].to, match, guards, before[match])
					}
				}
				for match := range before {
					if after[match] == "" {
						t.Errorf("with %v, %s has no route", chosen[0].to, match)
					}
				}
			}
			for _, a := range additions {
				try(a)
			}
			random := rand.New(rand.NewPCG(30, uint64(len(additions))))
			for range min(30, len(additions)) {
				try(additions[random.IntN(len(additions))], additions[random.IntN(len(additions))], additions[random.IntN(len(additions))])
			}
		})
	}
}

// isSkipped reports whether an addition is in a part that has a note even without it, or in a disabled plugin.
func isSkipped(base *convert.Result, objects []any, a addition) bool {
	var find func(v any, path string) bool
	find = func(v any, path string) bool {
		switch v := v.(type) {
		case []any:
			for i, item := range v {
				if find(item, fmt.Sprintf("%s[%d]", path, i)) {
					return true
				}
			}
		case map[string]any:
			if fmt.Sprintf("%p", v) == fmt.Sprintf("%p", a.to) {
				return slices.ContainsFunc(base.Problems, func(p resource.Problem) bool {
					return strings.HasPrefix(path+"."+a.name, p.Path) || strings.Contains(p.Path, a.name)
				})
			}
			for name, field := range v {
				if find(field, path+"."+name) {
					return true
				}
			}
		}
		return false
	}
	return a.to["enable"] == false || a.to["enabled"] == false || find(objects, "items")
}

func ingressJSON(name, host, path, annotations, spec string) convert.File {
	return convert.File{Name: name, Data: fmt.Appendf(nil, `{"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
 "metadata": {"name": %q, "namespace": "shop", "annotations": {%s}},
 "spec": {%s "rules": [{"host": %q, "http": {"paths": [{"path": %q, "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}}]}}]}}`,
		name, strings.ReplaceAll(annotations, "N/", "nginx.ingress.kubernetes.io/"), spec, host, path)}
}

// notGlobal is a set of all plugins, none of which a global rule can have.
type notGlobal struct{}

func (notGlobal) Check(plugin string, where resource.Where, _ *structpb.Struct) resource.Problems {
	if where == resource.WhereGlobalRule {
		return resource.Problems{{Code: resource.CodeUnsupported, Message: "a global rule cannot have " + plugin}}
	}
	return nil
}

func TestFiles_ForwardedHeadersDoNotDisplaceAGlobalRewrite(t *testing.T) {
	result, err := convert.Files([]convert.File{
		ingressJSON("web", "h.test", "/", `"N/ssl-redirect": "false"`, ""),
		{Name: "rule", Data: []byte(`{"apiVersion": "apisix.apache.org/v2", "kind": "ApisixGlobalRule", "metadata": {"name": "all"},
 "spec": {"plugins": [{"name": "proxy-rewrite", "config": {"uri": "/public"}}]}}`)},
	}, convert.Options{Plugins: notGlobal{}})
	if err != nil {
		t.Fatal(err)
	}
	if got := result.Resources[0].GetService().GetPlugins()["proxy-rewrite"].AsMap(); got["uri"] != "/public" {
		t.Errorf("the service has the proxy-rewrite %v, want that of the rule", got)
	}
}

func TestCluster_OneIngressAtATime(t *testing.T) {
	files := []convert.File{
		ingressJSON("root", "h.test", "/", `"N/server-alias": "alias.test"`, `"tls": [{"hosts": ["h.test"]}],`),
		ingressJSON("regex", "h.test", "/v[0-9]", `"N/use-regex": "true", "N/auth-tls-secret": "ca"`, ""),
		ingressJSON("admin", "h.test", "/admin", `"N/whitelist-source-range": "10.0.0.0/8"`, ""),
	}
	cluster := convert.Cluster{
		Namespace: "shop", Plugins: lacking{}, DefaultCertificate: &musterv1.Ssl{Cert: "default", Key: "key"},
		Node: func(_, name, _ string) (*musterv1.Node, error) { return &musterv1.Node{Host: name}, nil },
		Find: func(kind, name string) []byte {
			return map[string][]byte{"Secret/ca": []byte(`{"apiVersion": "v1", "stringData": {"ca.crt": "authority"}}`)}[kind+"/"+name]
		},
	}
	together := cluster.Objects(files)
	if len(together.Problems) > 0 {
		t.Error(together.Problems)
	}
	if ssl := together.Resources[len(together.Resources)-1].GetSsl(); ssl.GetCert() != "default" || ssl.GetClient().GetCa() != "authority" || !slices.Equal(ssl.GetSnis(), []string{"h.test", "alias.test"}) {
		t.Errorf("got %v, want the default certificate with the CA, for the host and its alias", ssl)
	}
	var host convert.Host
	for _, f := range files {
		host = host.Merge(cluster.Hosts(f)["h.test"])
	}
	cluster.Host = func(string) convert.Host { return host }
	alone := map[string]string{}
	for _, f := range files {
		maps.Copy(alone, guardsByMatch(cluster.Objects([]convert.File{f}).Resources))
	}
	maps.DeleteFunc(alone, func(match, _ string) bool { return strings.HasSuffix(match, " -2") }) // the 404 behind the root
	if diff := cmp.Diff(guardsByMatch(together.Resources), alone); diff != "" || len(alone) != 6 {
		t.Errorf("%d routes (-together +alone)\n%s", len(alone), diff)
	}
}

// manyIngresses returns n Ingresses: a mix of own and shared hosts, certificates, canaries and missing Secrets.
func manyIngresses(n int) []convert.File {
	files := make([]convert.File, n)
	for i := range files {
		name, host := fmt.Sprint("i", i), fmt.Sprintf("h%d.test", i)
		switch tls := fmt.Sprintf(`"tls": [{"hosts": [%q], "secretName": %q}],`, host, name); i % 4 {
		case 0:
			files[i] = ingressJSON(name, host, "/", `"N/enable-cors": "true"`, tls)
		case 1:
			files[i] = ingressJSON(name, fmt.Sprintf("h%d.test", i-1), "/", `"N/canary": "true", "N/canary-weight": "10"`, "")
		case 2:
			files[i] = ingressJSON(name, host, "/", `"N/auth-tls-secret": "ca"`, tls)
		default:
			files[i] = ingressJSON(name, "shared.test", "/"+name+"/(.*)", `"N/rewrite-target": "/$1"`, "")
		}
	}
	return files
}

func BenchmarkIngresses(b *testing.B) {
	for _, n := range []int{500, 5000} {
		files := manyIngresses(n)
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := convert.Files(files, convert.Options{Plugins: lacking{}}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// A class and a Gateway that name the same GatewayProxy configure the same APISIX.
func TestKubernetes_ObjectsApplyToAllScopesOfTheirGatewayProxy(t *testing.T) {
	result := convertText(t, []byte(`
--- {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: internal}, spec: {parameters: {apiGroup: apisix.apache.org, kind: GatewayProxy, name: one}}}
--- {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: shop}, spec: {gatewayClassName: apisix, infrastructure: {parametersRef: {group: apisix.apache.org, kind: GatewayProxy, name: one}}, listeners: [{name: http, protocol: HTTP, port: 80}]}}
--- {apiVersion: apisix.apache.org/v1alpha1, kind: GatewayProxy, metadata: {name: one}, spec: {}}
--- {apiVersion: apisix.apache.org/v2, kind: ApisixConsumer, metadata: {name: ann}, spec: {ingressClassName: internal, authParameter: {keyAuth: {value: {key: ann-key}}}}}
--- {apiVersion: apisix.apache.org/v2, kind: ApisixGlobalRule, metadata: {name: keys}, spec: {ingressClassName: internal, plugins: [{name: key-auth}]}}
`))
	if len(result.Problems) > 0 || len(result.Resources) != 3 {
		t.Errorf("got %v, and the notes %v", result.Resources, result.Problems)
	}
}
