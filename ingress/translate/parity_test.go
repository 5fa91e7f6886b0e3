package translate_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/internal/testmanifests"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// The examples go through Kind.Decode, as the objects of a cluster do.
func TestTranslate_DoesWhatConvertDoes(t *testing.T) {
	ran, all, served := 0, 0, 0
	for archive, objects := range testmanifests.Sets(t, "../..") {
		for _, e := range examplesOf(objects) {
			all++
			t.Run(filepath.Base(archive)+" "+e.name, func(t *testing.T) {
				ran++
				cluster := load("")
				var files []convert.File
				for i, m := range e.objects {
					files = append(files, convert.File{Name: fmt.Sprint(i), Data: must(json.Marshal(m))})
					cluster.Add(must(kindNamed(textAt(m, "kind")).Decode(copyOf(m))))
				}
				converted, plan := must(convert.Files(files, convert.Options{Plugins: plugin.Set()})), translate.Translate(cluster, withFallback(), nil)
				var translated []*musterv1.Resource
				for _, item := range plan.Items {
					translated = append(translated, item.Resource)
				}
				want := effectsOf(converted.Resources)
				if diff := gocmp.Diff(want, effectsOf(translated)); diff != "" {
					t.Errorf("(-convert +controller)\n%s\n%v\n%s", diff, converted.Problems, statusOf(plan))
				}
				for _, effects := range want {
					served += len(slices.DeleteFunc(effects, func(e effect) bool { return len(e.Backends) == 0 }))
				}
			})
		}
	}
	if ran == all && served < 200 { // routes that fail on both sides compare nothing
		t.Errorf("only %d routes of %d examples have backends", served, all)
	}
}

// effect is what a route does, however its parts are spread over objects.
type effect struct {
	Conditions string
	// Fails says that all requests get a server error. The other fields are then empty.
	Fails     bool
	Plugins   map[string]any
	Backends  []string
	WebSocket bool
	// Clients are the client certificates that its host requires.
	Clients string
}

// group has objects by their keys.
type group map[resource.Key]*musterv1.Resource

func (g group) get(kind musterv1.Kind, id string) *musterv1.Resource {
	return g[resource.Key{Kind: kind, ID: id}]
}

// effectsOf returns those of the routes for each host and URI, in the order in which they match.
func effectsOf(resources []*musterv1.Resource) map[string][]effect {
	g, clients := group{}, map[string]string{}
	var routes []*musterv1.Route
	for _, r := range resources {
		g[resource.KeyOf(r)] = r
		if r.GetRoute() != nil && !strings.HasSuffix(r.GetRoute().Name, " not found") { // files have it only beside a wider host
			routes = append(routes, r.GetRoute())
		}
		if client := r.GetSsl().GetClient(); client != nil {
			for _, host := range r.GetSsl().Snis {
				clients[host] = fmt.Sprint(subject(client.Ca), " ", client.GetDepth())
			}
		}
	}
	slices.SortFunc(routes, func(a, b *musterv1.Route) int {
		return cmp.Or(cmp.Compare(resource.RoutePriority(b), resource.RoutePriority(a)), cmp.Compare(conditionsOf(a), conditionsOf(b)))
	})
	all := map[string][]effect{}
	for _, r := range routes {
		service, hosts := g.get(musterv1.Kind_KIND_SERVICE, r.ServiceId).GetService(), r.Hosts
		if len(hosts) == 0 {
			hosts = service.GetHosts()
		}
		if len(hosts) == 0 {
			hosts = []string{""}
		}
		for _, host := range hosts {
			e := g.effectOf(service, r)
			if !e.Fails {
				e.Clients = clients[host]
			}
			for _, uri := range r.Uris {
				all[host+uri] = append(all[host+uri], e)
			}
		}
	}
	return all
}

func conditionsOf(r *musterv1.Route) string {
	return fmt.Sprint(r.Methods, r.RemoteAddrs, r.GetVars().AsSlice())
}

func (g group) effectOf(service *musterv1.Service, r *musterv1.Route) effect {
	e := effect{Conditions: conditionsOf(r), Plugins: map[string]any{}}
	shared := g.get(musterv1.Kind_KIND_PLUGIN_CONFIG, r.PluginConfigId).GetPluginConfig()
	for _, plugins := range []map[string]*structpb.Struct{service.GetPlugins(), shared.GetPlugins(), r.Plugins} {
		for name, config := range plugins {
			e.Plugins[name] = config.AsMap()
		}
	}
	withoutListener(e.Plugins)
	e.Backends = g.backendsOf(service, r, e.Plugins)
	status, _, _ := unstructured.NestedFloat64(e.Plugins, "mocking", "response_status")
	if e.Plugins["redirect"] != nil && len(e.Backends) == 0 && status != http.StatusServiceUnavailable {
		delete(e.Plugins, "mocking") // the controller's response for a rule without backends comes after the redirect
		return e
	}
	if status >= http.StatusInternalServerError || len(e.Backends) == 0 {
		return effect{Conditions: e.Conditions, Fails: true}
	}
	e.WebSocket = ptr.Deref(r.EnableWebsocket, service.GetEnableWebsocket())
	return e
}

// withoutListener removes what only the controller can know: the scheme and port of the Gateway's listener.
func withoutListener(plugins map[string]any) {
	unstructured.RemoveNestedField(plugins, "proxy-rewrite", "headers", "set", "x-forwarded-port")
	path := []string{"proxy-rewrite", "headers", "set"}
	for n := len(path); n > 0; n-- {
		if fields, found, _ := unstructured.NestedMap(plugins, path[:n]...); found && len(fields) == 0 {
			unstructured.RemoveNestedField(plugins, path[:n]...)
		}
	}
	if redirect := plugins["redirect"]; redirect != nil {
		plugins["redirect"] = strings.ReplaceAll(string(must(json.Marshal(redirect))), "$scheme", "http")
	}
}

// backendsOf lists each node with its share and settings. It takes a traffic-split without conditions out of plugins.
func (g group) backendsOf(service *musterv1.Service, r *musterv1.Route, plugins map[string]any) (lines []string) {
	own := cmp.Or(r.Upstream, g.get(musterv1.Kind_KIND_UPSTREAM, r.UpstreamId).GetUpstream(), service.GetUpstream())
	shares := []manifest{{"weight": 1.0}}
	if rules := listAt(plugins, "traffic-split", "rules"); len(rules) == 1 && rules[0]["match"] == nil {
		shares = listAt(rules[0], "weighted_upstreams")
		delete(plugins, "traffic-split")
	}
	var total float64
	for _, share := range shares {
		total += share["weight"].(float64)
	}
	percents := map[string]float64{}
	for _, share := range shares {
		id := textAt(share, "upstream_id")
		up := cmp.Or(g.get(musterv1.Kind_KIND_UPSTREAM, id).GetUpstream(), own, &musterv1.Upstream{})
		if at := slices.IndexFunc(service.GetUpstreams(), func(u *musterv1.Upstream) bool { return u.Id == id }); at >= 0 {
			up = service.Upstreams[at]
		}
		settings := proto.CloneOf(up)
		settings.Id, settings.Name, settings.Nodes, settings.Scheme = "", "", nil, cmp.Or(up.Scheme, "http")
		var sum float64
		for _, n := range up.Nodes {
			sum += float64(ptr.Deref(n.Weight, 1))
		}
		for _, n := range up.Nodes {
			if weight := float64(ptr.Deref(n.Weight, 1)); weight > 0 {
				backend := fmt.Sprintf("%s:%d %s %v %v", n.Host, n.Port, must(json.Marshal(settings)), share["headers"], share["response_headers"])
				percents[backend] += 100 * share["weight"].(float64) / total * weight / sum
			}
		}
	}
	for _, backend := range slices.Sorted(maps.Keys(percents)) {
		lines = append(lines, fmt.Sprintf("%.0f%% %s", percents[backend], backend))
	}
	return lines
}
