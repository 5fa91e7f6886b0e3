package convert_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func convertDocument(t testing.TB, document any) *convert.Result {
	t.Helper()
	data, err := json.Marshal(document)
	if err != nil {
		t.Fatal(err)
	}
	return convertText(t, data)
}

func convertText(t testing.TB, data []byte) *convert.Result {
	t.Helper()
	result, err := convert.Files([]convert.File{{Name: "in", Data: data}}, convert.Options{Plugins: lacking{}, OldKong: true})
	if err != nil {
		t.Fatal(err)
	}
	return result
}

// protection maps the source of each route to its access control; the key "closed" stands for all.
func protection(result *convert.Result) map[string]map[string]bool {
	shared, all := map[string]map[string]bool{}, map[string]map[string]bool{}
	global := map[string]bool{}
	for _, r := range result.Resources {
		for name := range r.GetGlobalRule().GetPlugins() {
			if convert.IsGuard(name) {
				global[name] = true
			}
		}
	}
	for _, r := range result.Resources {
		own, plugins := maps.Clone(global), r.GetRoute().GetPlugins()
		if r.GetService() != nil {
			plugins, shared[r.GetService().GetId()] = r.GetService().GetPlugins(), own
		}
		for name := range plugins {
			if convert.IsGuard(name) {
				own[name] = true
			}
		}
		if closed.Is(plugins) {
			own["closed"] = true
		}
		if r.GetRoute() != nil {
			maps.Copy(own, shared[r.GetRoute().GetServiceId()])
			all[result.Places[resource.KeyOf(r)].Path] = own
		}
	}
	return all
}

// eachObject visits the objects of a document with their paths, as problems write them.
func eachObject(path string, v any, visit func(path string, object map[string]any)) {
	switch v := v.(type) {
	case map[string]any:
		visit(path, v)
		for _, key := range slices.Sorted(maps.Keys(v)) {
			next := path + "." + resource.FieldPath(key)
			eachObject(strings.TrimPrefix(strings.Replace(next, ".[", "[", 1), "."), v[key], visit)
		}
	case []any:
		for i, item := range v {
			eachObject(fmt.Sprintf("%s[%d]", path, i), item, visit)
		}
	}
}

// TestUnknownIsReportedAndOpensNothing adds an unknown field or plugin to each object of the cases' files.
func TestUnknownIsReportedAndOpensNothing(t *testing.T) {
	random := rand.New(rand.NewPCG(30, 1))
	values := []any{"x", 7, true, false, []any{"x"}, map[string]any{"x": 1}}
	kongOwner := regexp.MustCompile(`^$|(services|routes|consumers|consumer_groups)\[\d+\]$`)
	openAPIOwner := regexp.MustCompile(`^$|^paths\[[^\]]*\](\.(get|post|delete))?$`)
	names, _ := filepath.Glob("testdata/*.txtar")
	tried := 0
	for _, name := range names {
		archive, err := txtar.ParseFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range archive.Files {
			var document map[string]any
			if yaml.Unmarshal(f.Data, &document) != nil || (document["_format_version"] == nil && document["openapi"] == nil) {
				continue
			}
			before := convertDocument(t, document)
			// check converts the document with an addition to the object at path.
			check := func(path, added string, closes bool) {
				tried++
				after := convertDocument(t, document)
				output, _ := resource.EncodeFile(after.Resources)
				if !strings.Contains(string(output), added) && !slices.ContainsFunc(after.Problems, func(p resource.Problem) bool {
					return strings.Contains(p.String(), added) || (p.Path != "" && strings.HasPrefix(path, p.Path))
				}) {
					t.Errorf("%s: %s in %q is not reported", name, added, path)
				}
				now := protection(after)
				for route, guards := range protection(before) {
					lost := slices.ContainsFunc(slices.Collect(maps.Keys(guards)), func(guard string) bool { return !now[route][guard] })
					if !now[route]["closed"] && (now[route] == nil || lost || (closes && strings.HasPrefix(route, path))) {
						t.Errorf("%s: with %s in %q, the route %s has %v; before it had %v", name, added, path, route, now[route], guards)
					}
				}
				for _, r := range after.Resources {
					if key := resource.KeyOf(r); r.GetConsumer() != nil && closes && after.Places[key].Path == path {
						t.Errorf("%s: with %s, the consumer %s stays", name, added, path)
					}
				}
			}
			eachObject("", document, func(path string, object map[string]any) {
				unknown, isKong := fmt.Sprintf("zz%d", random.IntN(1000)), document["openapi"] == nil
				if isKong || openAPIOwner.MatchString(path) || strings.Contains(path, "x-kong-plugin-") {
					object[unknown] = values[random.IntN(len(values))]
					check(path, unknown, isKong && kongOwner.MatchString(path))
					delete(object, unknown)
				}
				if was := object["plugins"]; isKong && kongOwner.MatchString(path) {
					list, _ := was.([]any)
					object["plugins"] = append(slices.Clip(list), map[string]any{"name": unknown})
					check(path, unknown, true)
					object["plugins"] = was
					if was == nil {
						delete(object, "plugins")
					}
				}
				if !isKong && openAPIOwner.MatchString(path) {
					extension := []string{"x-kong-plugin-", "x-kong-", "x-adc-plugin-", "x-amazon-apigateway-"}[random.IntN(4)] + unknown
					object[extension] = map[string]any{}
					check(path, unknown, !strings.HasPrefix(extension, "x-adc-plugin-")) // the test's plugin set takes any
					delete(object, extension)
				}
			})
		}
	}
	if tried < 200 {
		t.Errorf("only %d additions were tried", tried)
	}
}

func TestKong_ClosesAllWhereAGuardHasNoPlace(t *testing.T) {
	const head = "_format_version: '3.0'\nservices:\n- {name: s, url: 'http://s.test', routes: [{paths: [/]}]}\n"
	for name, rest := range map[string]string{
		"misspelt section":   "plugin: [{name: key-auth}]",
		"repeated section":   "plugins: [{name: cors}]\nplugins: [{name: key-auth}]",
		"repeated routes":    "- {name: t, url: 'http://t.test', routes: [{paths: [/a]}], routes: [{paths: [/admin]}]}",
		"missing route":      "plugins: [{name: key-auth, route: typo}]",
		"ambiguous service":  "- {name: s, url: 'http://t.test'}\nplugins: [{name: key-auth, service: s}]",
		"misspelt routes":    "- {name: t, url: 'http://t.test', route: [{paths: [/admin]}]}",
		"missing ACL member": "acls: [{consumer: typo, group: barred}]",
		"further document":   "---\nplugins: [{name: company-sso}]",
		"further, with more": "---\n_comment: x\nroutes:\nconsumer: [{username: a}]\nplugins: [{name: key-auth}]",
		"built-in bots":      "plugins: [{name: bot-detection, config: {deny: [scraper]}}]",
		"denied elsewhere":   "plugins: [{name: key-auth}, {name: acl, config: {deny: [barred]}}]",
		"identity realm":     "plugins: [{name: key-auth, config: {identity_realms: [{scope: realm, id: r}]}}]",
		"counted attempts":   "plugins: [{name: basic-auth, config: {brute_force_protection: {strategy: memory}}}]",
		"trusted header":     "plugins: [{name: request-transformer-advanced, config: {remove: {headers: [X-Role]}}}]",
		"two names":          "plugins: [{name: ip-restriction, config: {allow: [10.0.0.0/8], deny: [10.0.0.1], blacklist: [10.0.0.2]}}]",
		"path of nothing":    "plugins: [{name: request-transformer, route: typo, config: {replace: {uri: /public}}}]",
		"unknown default":    "_info: {defaults: {route: {sources: [{ip: 10.0.0.1}]}}}",
		"two workspaces":     "_workspace: a\n---\n_workspace: b\nconsumers: [{username: of-b}]",
		"two control planes": "_konnect: {control_plane_name: a}\n---\n_format_version: '3.0'\n_konnect: {control_plane_name: b}",
		"lost path":          "plugins: [{name: request-transformer-advanced, config: {replace: {uri: /public}}}]",
	} {
		if got := protection(convertText(t, []byte(head+rest)))["services[0].routes[0]"]; !got["closed"] {
			t.Errorf("%s: the route is open", name)
		}
	}
}

func TestKong_DefaultsOfNewerDumpsAreExact(t *testing.T) {
	for _, plugin := range []string{
		"{name: key-auth, config: {identity_realms: [{id: null, region: null, scope: cp}]}}",
		"{name: key-auth, _config: c, config: {key_names: null}}",
		"{name: basic-auth, config: {brute_force_protection: {strategy: 'off', redis: {port: 6379, ssl: false}}}}",
	} {
		shared := ""
		if strings.Contains(plugin, "_config") {
			shared = "_plugin_configs: {c: {key_names: [k]}}"
		}
		result := convertText(t, []byte("_format_version: '3.0'\nservices: [{url: 'http://s.test', plugins: ["+plugin+"]}]\n"+shared))
		if len(result.Problems) > 0 {
			t.Errorf("%s: %v", plugin, result.Problems)
		}
	}
}

func TestKong_DifferencesGetANote(t *testing.T) {
	const head = "_format_version: '3.0'\n_plugin_configs: {c: {remove: {headers: [a]}}}\nservices:\n- "
	for path, rest := range map[string]string{
		"config.remove":            "{host: s, routes: [{paths: [/], plugins: [{name: request-transformer, _config: c, config: {remove: {body: []}}}]}]}",
		"healthchecks.threshold":   "{host: u}\nupstreams: [{name: u, targets: [{target: a}], healthchecks: {threshold: 50}}]",
		"healthchecks.passive":     "{host: u}\nupstreams: [{name: u, targets: [{target: a}], healthchecks: {passive: {unhealthy: {timeouts: 2}}}}]",
		"healthchecks.active":      "{host: u}\nupstreams: [{name: u, targets: [{target: a}], healthchecks: {active: {healthy: {interval: 1, successes: 1}, unhealthy: {interval: 1, timeouts: 2}}}}]",
		"active.type":              "{host: u}\nupstreams: [{name: u, targets: [{target: a}], healthchecks: {active: {type: grpcs, healthy: {interval: 1}, unhealthy: {http_failures: 2}}}}]",
		"path":                     "{url: 'http://s', path: /public}",
		"config.remove.headers[0]": "{host: s, routes: [{paths: [/], plugins: [{name: key-auth}, {name: request-transformer, config: {remove: {headers: [X-Consumer-ID]}}}]}]}",
	} {
		problems := convertText(t, []byte(head+rest)).Problems
		if !slices.ContainsFunc(problems, func(p resource.Problem) bool {
			return strings.HasSuffix(p.Path, path) && strings.Contains(p.Path, "s[0]")
		}) {
			t.Errorf("%s has no note: %v", path, problems)
		}
	}
}

func TestKong_ARouteForOnePortOrServerNameIsNotPublished(t *testing.T) {
	for fields, want := range map[string]bool{
		`hosts: ["a.test:8444"]`:                     true,
		`hosts: [b.test, "a.test:8444"]`:             true,
		`expression: 'http.host == "a.test:8444"'`:   true,
		`hosts: [a.test], snis: [internal.test]`:     true,
		`hosts: ["*.test"], snis: [a.test]`:          true,
		`hosts: ["a.test:80", "b.test:443"]`:         false,
		`hosts: [A.test, "a.test:8444"]`:             false,
		`hosts: ["a.test:443"], snis: [b.c, A.test]`: false,
		`hosts: [a.test], snis: ["*.test"]`:          false,
		`snis: [a.test]`:                             false,
	} {
		result := convertText(t, []byte("_format_version: '3.0'\nservices: [{host: s, routes: [{"+fields+"}]}]"))
		if got := protection(result)["services[0].routes[0]"]["closed"]; got != want {
			t.Errorf("%s: closed is %t: %v", fields, got, result.Problems)
		}
	}
}

func TestKong_GlobalLimitByServiceCountsEachService(t *testing.T) {
	result := convertText(t, []byte("_format_version: '3.0'\nservices: [{host: a}, {host: b}]\nplugins: [{name: rate-limiting, config: {hour: 1, limit_by: service}}]"))
	for _, r := range result.Resources {
		if limit := r.GetService().GetPlugins()["limit-count"]; limit == nil || limit.GetFields()["group"] != nil {
			t.Errorf("%v has no counter of its own", r)
		}
	}
}

func TestKong_FileDefaultsApply(t *testing.T) {
	result := convertText(t, []byte(`_format_version: '3.0'
_info:
  defaults:
    route: {methods: [GET], hosts: [inside.test]}
    target: {weight: 100}
    upstream: {slots: 10000, hash_on_cookie_path: /, healthchecks: {active: {healthy: {interval: 7, successes: 1}, unhealthy: {interval: 7, http_failures: 2}}}}
upstreams: [{name: u, targets: [{target: 'a.test:80'}]}]
services: [{host: u, routes: [{paths: [/]}]}]`))
	if len(result.Problems) > 0 {
		t.Fatal(result.Problems)
	}
	if r := result.Resources[1].GetRoute(); !slices.Equal(r.GetMethods(), []string{"GET"}) || !slices.Equal(r.GetHosts(), []string{"inside.test"}) {
		t.Errorf("the route is %v", r)
	}
	if up := result.Resources[0].GetService().GetUpstream(); up.GetChecks().GetActive().GetHealthy().GetInterval() != 7 {
		t.Errorf("the upstream is %v", up)
	}
}

func TestKong_ProbesThatTakeNoNodeOutAreLeftOut(t *testing.T) {
	result := convertText(t, []byte(`_format_version: '3.0'
upstreams: [{name: u, targets: [{target: a, failover: false}], healthchecks: {active: {healthy: {interval: 7}, unhealthy: {http_failures: 0}}}}]
services: [{host: u}]`))
	if checks := result.Resources[0].GetService().GetUpstream().GetChecks(); checks != nil || len(result.Problems) > 0 {
		t.Errorf("got %v and %v", checks, result.Problems)
	}
}

func TestKong_HTTPSProbesOfAddressesLeaveTheirServiceOpen(t *testing.T) {
	result := convertText(t, []byte(`_format_version: '3.0'
upstreams: [{name: u, targets: [{target: '10.0.0.1:80'}], healthchecks: {active: {type: https, healthy: {interval: 7}, unhealthy: {interval: 7, http_failures: 2}}}}]
services: [{host: u}]`))
	if up := result.Resources[0].GetService().GetUpstream(); up.GetChecks().GetActive().GetType() != "https" || !up.GetTls().GetVerify() {
		t.Errorf("got %v and %v", result.Resources, result.Problems)
	}
}

func TestOpenAPI_KeepsGuardsThatAreDefinedElsewhere(t *testing.T) {
	const head, kong = "openapi: 3.1.0\nservers: [{url: 'http://s.test'}]\n", "paths: {/a: {get: {}}}\n---\n_format_version: '3.0'\n"
	const secured = "paths: {/a: {get: {security: [{s: []}]}}}\ncomponents: "
	for name, c := range map[string]struct{ rest, want string }{
		"operation in a file":  {"paths: {/a: {get: {$ref: a.yaml}}}", "closed"},
		"any method":           {"paths: {/a: {x-amazon-apigateway-any-method: {security: [{s: []}]}}}", "closed"},
		"plugin in a file":     {"paths: {/a: {get: {x-kong-plugin-key-auth: {$ref: k.yaml}}}}", "closed"},
		"plugin in components": {"paths: {/a: {get: {x-kong-plugin-key-auth: {$ref: '#/components/x-kong/k'}}}}\ncomponents: {x-kong: {k: {config: {key_names: [k]}}}}", "key-auth"},
		"scheme by reference":  {secured + "{securitySchemes: {s: {$ref: '#/components/securitySchemes/t'}, t: {x-amazon-apigateway-authorizer: {type: token}}}}", "closed"},
		"schemes in a file":    {secured + "{securitySchemes: {$ref: s.yaml}}", "closed"},
		"global guard":         {kong + "plugins: [{name: key-auth}]", "key-auth"},
		"unknown global":       {kong + "plugins: [{name: company-sso}]", "closed"},
		"guard of its name":    {kong + "plugins: [{name: key-auth, service: api}]", "closed"},
	} {
		routes := protection(convertText(t, []byte(head+c.rest)))
		for _, got := range routes {
			if !got[c.want] || got["closed"] != (c.want == "closed") {
				t.Errorf("%s: the route has %v, want %s", name, got, c.want)
			}
		}
		if len(routes) != 1 {
			t.Errorf("%s: the routes are %v", name, routes)
		}
	}
}

func TestOpenAPI_ReportsFieldsOfReferencedPlugins(t *testing.T) {
	result := convertText(t, []byte(`openapi: 3.1.0
servers: [{url: 'http://s.test'}]
paths: {/a: {get: {x-kong-plugin-prometheus: {$ref: '#/components/x-kong/p'}}}}
components: {x-kong: {p: {config: {newer: true}}}}`))
	if len(result.Problems) != 1 || result.Problems[0].Path != "components.x-kong.p.config.newer" {
		t.Errorf("got %v", result.Problems)
	}
}

func TestOpenAPI_OrdersPathsAcrossDocuments(t *testing.T) {
	result := convertText(t, []byte("openapi: 3.1.0\npaths: {'/u/{id}/keys': {get: {}}}\n---\nopenapi: 3.1.0\npaths: {'/u/{id}/{section}': {get: {}}}"))
	if keys, rest := result.Resources[1].GetRoute(), result.Resources[3].GetRoute(); keys.GetPriority() <= rest.GetPriority() {
		t.Errorf("%v does not win over %v", keys, rest)
	}
}

func TestOpenAPI_RepeatedOperationCloses(t *testing.T) {
	result := convertText(t, []byte("openapi: 3.1.0\npaths:\n  /a:\n    get: {}\n    get: {x-adc-plugins: {key-auth: {}}}\n"))
	if got := protection(result)[`paths["/a"].get`]; !got["closed"] {
		t.Errorf("the route is open: %v", result.Problems)
	}
}

// kongRoute has one path, and its number as its name.
type kongRoute struct {
	Name          string   `json:"name"`
	Hosts         []string `json:"hosts,omitempty"`
	Methods       []string `json:"methods,omitempty"`
	Paths         []string `json:"paths,omitempty"`
	RegexPriority int      `json:"regex_priority"`
}

func hostMatches(pattern, host string) bool {
	return pattern == host || (pattern[0] == '*' && strings.HasSuffix(host, pattern[1:]))
}

// rank follows the order in Kong's documentation of its router. It is nil if the route does not match.
func (r kongRoute) rank(host, method, path string) []int {
	rank := make([]int, 5)
	rank[0] = min(len(r.Hosts), 1) + len(r.Methods) + len(r.Paths)
	if len(r.Hosts) > 0 && !strings.Contains(strings.Join(r.Hosts, ""), "*") {
		rank[1] = 1
	}
	matches := len(r.Hosts) == 0 || slices.ContainsFunc(r.Hosts, func(h string) bool { return hostMatches(h, host) })
	for _, p := range r.Paths {
		if p[0] == '~' {
			matches, rank[2], rank[3] = matches && regexp.MustCompile("^"+p[1:]).MatchString(path), 1, r.RegexPriority
		} else {
			matches, rank[4] = matches && strings.HasPrefix(path, p), len(p)
		}
	}
	if !matches || (len(r.Methods) > 0 && r.Methods[0] != method) {
		return nil
	}
	return rank
}

// musterRank follows docs/reference/objects.md: host, length of the path, exact before prefix, priority.
func musterRank(r *musterv1.Route, host, method, path string) (best []int) {
	for _, condition := range r.GetVars().AsSlice() {
		if !regexp.MustCompile(condition.([]any)[2].(string)).MatchString(path) {
			return nil
		}
	}
	if len(r.GetMethods()) > 0 && !slices.Contains(r.GetMethods(), method) {
		return nil
	}
	specific := -min(len(r.GetHosts()), 1)
	for _, h := range r.GetHosts() {
		if h == host {
			specific = 1000
		} else if hostMatches(h, host) {
			specific = max(specific, len(h))
		}
	}
	for _, uri := range r.GetUris() {
		literal, _, _ := strings.Cut(strings.TrimSuffix(uri, "*"), ":")
		rank := []int{specific, len(literal), 0, int(r.GetPriority())}
		if literal == uri {
			rank[2] = 1
		}
		regex := strings.NewReplacer(":part", "[^/]+", "*", ".*").Replace(uri)
		if specific >= 0 && regexp.MustCompile("^"+regex+"$").MatchString(path) && slices.Compare(rank, best) > 0 {
			best = rank
		}
	}
	return best
}

func TestKong_RouteOrder(t *testing.T) {
	hosts := [][]string{nil, nil, {"a.x.test"}, {"b.x.test", "y.test"}, {"*.x.test"}, {"*.test"}, {"y.test", "*.x.test"}}
	methods := [][]string{nil, nil, {"GET"}, {"POST"}}
	paths := [][]string{nil, {"/"}, {"/a"}, {"/a/"}, {"/a/b"}, {"/a/b/c"}, {"/b"}, {"~/a/b$"}, {"~/a"}, {`~/\w+/b`}, {"~/a/[^/]+$"}, {"~/[^/]+/b/c$"}, {"~/a/[bc]/c"}}
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 2))
		routes := make([]kongRoute, 2+random.IntN(10))
		for i := range routes {
			routes[i] = kongRoute{fmt.Sprint(i), hosts[random.IntN(len(hosts))], methods[random.IntN(len(methods))], paths[random.IntN(len(paths))], random.IntN(3) - 1}
		}
		result := convertDocument(t, map[string]any{"_format_version": "3.0", "services": []any{map[string]any{"url": "http://s", "routes": routes}}})
		for range 40 {
			host, method := []string{"a.x.test", "b.x.test", "c.x.test", "y.test", "other"}[random.IntN(5)], methods[2+random.IntN(2)][0]
			path := []string{"/", "/a", "/a/", "/ab", "/a/b", "/a/c", "/a/b/c", "/a/c/c", "/a/b/d", "/b", "/b/b", "/b/b/c"}[random.IntN(12)]
			ranks := map[string][]int{}
			var want, best []int
			for _, r := range routes {
				if ranks[r.Name] = r.rank(host, method, path); slices.Compare(ranks[r.Name], want) > 0 {
					want = ranks[r.Name]
				}
			}
			var winners []string
			for _, r := range result.Resources[1:] {
				name, _, _ := strings.Cut(r.GetRoute().GetName(), " ")
				switch rank := musterRank(r.GetRoute(), host, method, path); slices.Compare(rank, best) {
				case 1:
					best, winners = rank, []string{name}
				case 0:
					if rank != nil {
						winners = append(winners, name)
					}
				}
			}
			if (want == nil) != (winners == nil) || slices.ContainsFunc(winners, func(name string) bool { return !slices.Equal(ranks[name], want) }) {
				t.Fatalf("seed %d: %s %s%s goes to %v; Kong ranks the routes %v", seed, method, host, path, winners, ranks)
			}
		}
	}
}

// largeKong has n services, routes, consumers, keys and ACL entries, and 2n plugins, that refer to each other.
func largeKong(n int) []byte {
	var b strings.Builder
	b.WriteString("_format_version: '3.0'\n")
	for _, section := range [][2]string{
		{"services", `{name: s#, url: "http://s#.test"}`},
		{"routes", `{name: r#, service: s#, hosts: [s#.test], paths: [/s#/, '~/s#/v\d+$']}`},
		{"plugins", "{name: key-auth, service: s#}\n- {name: acl, route: r#, config: {allow: [all]}}"},
		{"consumers", `{username: u#}`},
		{"keyauth_credentials", `{consumer: u#, key: key-#}`},
		{"acls", `{consumer: u#, group: all}`},
	} {
		b.WriteString(section[0] + ":\n")
		for i := range n {
			b.WriteString("- " + strings.ReplaceAll(section[1], "#", fmt.Sprint(i)) + "\n")
		}
	}
	return []byte(b.String())
}

// largeOpenAPI has n paths, each a reference to an item with one operation.
func largeOpenAPI(n int) []byte {
	var paths, items strings.Builder
	for i := range n {
		fmt.Fprintf(&paths, "  /{tenant}/p%d/{id}: {$ref: '#/components/pathItems/p%[1]d'}\n", i)
		fmt.Fprintf(&items, "    p%d: {get: {x-adc-plugins: {key-auth: {}}}}\n", i)
	}
	return []byte("openapi: 3.1.0\nservers: [{url: 'http://s.test'}]\npaths:\n" + paths.String() + "components:\n  pathItems:\n" + items.String())
}

var largeFiles = []struct {
	name string
	text func(n int) []byte
}{{"kong", largeKong}, {"openapi", largeOpenAPI}}

func TestFiles_GrowLinearly(t *testing.T) {
	for _, f := range largeFiles {
		cost := func(n int) (allocations float64, size int) {
			data := f.text(n)
			var result *convert.Result
			allocations = testing.AllocsPerRun(1, func() { result = convertText(t, data) })
			output, err := resource.EncodeFile(result.Resources)
			if err != nil || len(result.Problems) > 0 {
				t.Fatalf("%s: %v %v", f.name, err, result.Problems)
			}
			return allocations, len(output)
		}
		small, smallSize := cost(50)
		large, largeSize := cost(500)
		if large > 12*small || largeSize > 12*smallSize {
			t.Errorf("%s: ten times the objects take %.1f times the allocations and %d times the output", f.name, large/small, largeSize/smallSize)
		}
	}
}

func BenchmarkFiles(b *testing.B) {
	for _, f := range largeFiles {
		for _, n := range []int{500, 5000} {
			b.Run(fmt.Sprintf("%s/%d", f.name, n), func(b *testing.B) {
				data := f.text(n)
				b.ReportAllocs()
				for b.Loop() {
					convertText(b, data)
				}
			})
		}
	}
}

func TestKong_AFieldThatIsRepeatedWithTheSameValueCountsOnce(t *testing.T) {
	for again, closes := range map[string]bool{
		`strip_path: false`:         false,
		`headers: {b: [y], a: [x]}`: false,
		`strip_path: true`:          true,
		`headers: {a: [x]}`:         true,
		`headers: {a: [x], b: [z]}`: true,
	} {
		result := convertText(t, []byte(`{_format_version: "3.0", services: [{name: s, url: "http://s.test", routes: [
			{name: r, paths: [/a], strip_path: false, headers: {a: [x], b: [y]}, `+again+`}]}]}`))
		notes := result.Problems.Error()
		if strings.Contains(notes, "responds with 503") != closes || strings.Contains(notes, "counts once") == closes {
			t.Errorf("%s: %s", again, notes)
		}
	}
}
