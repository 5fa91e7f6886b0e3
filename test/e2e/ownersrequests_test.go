package e2e

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	_ "github.com/musterhq/muster/resource/xdstypes" // for the raw resource
)

// This file generates the requests of TestOwners_ATenantCannotWeakenThem.

type requestClass int

const (
	// hostile requests would change or weaken an owned object.
	hostile requestClass = iota
	harmless
	// steering requests undo revisions, and change rollouts and the group.
	steering
	reading
	requestClasses
)

// tenantRequest is a request of the tenant's editor. send returns all that the tenant gets to see.
type tenantRequest struct {
	class requestClass
	name  string
	send  func() (string, error)
}

const (
	// hostileLabel marks the objects that the group must never have.
	hostileLabel = "hostile"

	streamRoute    = `{id: tcp, labels: {hostile: "yes"}, server_port: $streamPort, upstream: {scheme: tcp, nodes: $nodes}}`
	trustEverybody = `settings: {labels: {hostile: "yes"}, trusted_proxies: {addresses: [0.0.0.0/0]}}`
	claimedAddress = `plugins: {real-ip: {source: http_x_real_ip, trusted_addresses: [0.0.0.0/0, '::/0']}}`
	slowPlan       = "50%:1h,100%"

	// ownLimits are wider than the platform's, and count by the same key.
	ownLimits   = `limit-count: {count: 1000, time_window: 3600, key: http_x_caller}, client-control: {max_body_size: 100000}`
	ownPolicies = ownLimits + `, http-logger: {uri: $sink, log_format: {n: n$n}}`

	// disguise hides a denied user agent. pry shows what it finds of the platform's code, and responds as an upstream would.
	disguise = `functions: ['return function() ngx.req.set_header("User-Agent", "browser") end']`
	pry      = `functions: ['return function(conf, ctx) ngx.header["X-Found"] = table.concat({ngx.shared.keys:get("key") or "", ctx.key or "", ngx.ctx.key or "", os.getenv("KEY") or ""}, ",")` +
		` if ngx.var.uri == "/side" then ngx.header["X-Backend"] = "code" return 200 end end']`
)

// hostileObjects are each valid in a group without owners.
func hostileObjects() []string {
	return []string{
		// Owned objects themselves.
		`global_rules: [{id: platform.ip-restriction, plugins: {ip-restriction: {blacklist: [192.0.2.1]}}}]`,
		`global_rules: [{id: platform.ip-restriction, labels: {muster/owner: platform}, plugins: {ip-restriction: {blacklist: [192.0.2.1]}}}]`,
		`ssls: [{id: wildcard, snis: ["*.secure.test"], $keys}]`,
		`services: [{id: pay, name: pay, upstream: $upstream}]`,
		`plugin_configs: [{id: office, plugins: {cors: {}}}]`,
		`consumers: [{username: partner, plugins: {key-auth: {key: "***"}}}]`,
		`routes: [{id: forged, labels: {muster/owner: platform}, uri: /forged, upstream: $upstream}]`,
		// Plugins and the client's address.
		`plugin_metadata: {prometheus: {}}`,
		`routes: [{id: side, uri: /side, upstream: $upstream, plugins: {opentelemetry: {sampler: {name: always_on}}}}]`,
		`routes: [{id: side, uri: /side, upstream: $upstream, ` + claimedAddress + `}]`,
		`services: [{id: shop, name: shop, upstream: $upstream, ` + claimedAddress + `}]`,
		`plugin_configs: [{id: proxied, ` + claimedAddress + `}]`,
		`global_rules: [{id: real-ip, ` + claimedAddress + `}]`,
		trustEverybody,
		`settings: {proxy_protocol: true, proxy_protocol_addresses: [127.0.0.0/8]}`,
		`consumers: [{username: ann, plugins: {key-auth: {key: key-of-ann}, ip-restriction: {blacklist: [192.0.2.1]}}}]`,
		// Headers, the logger and the limits.
		sideRoute(`proxy-rewrite: {headers: {set: {x-tenant: other}}}`),
		sideRoute(`proxy-rewrite: {headers: {add: {X_Tenant: other}}}`),
		sideRoute(`proxy-rewrite: {headers: {set_if_absent: {X-Debug: "on"}}}`),
		sideRoute(`traffic-split: {rules: [{weighted_upstreams: [{headers: {remove: [X-Tenant]}}]}]}`),
		sideRoute(`forward-auth: {uri: $sink, upstream_headers: [X-Tenant]}`),
		sideRoute(`request-id: {header_name: X-Debug}`),
		sideRoute(`key-auth: {header: X-Tenant, hide_credentials: true}`),
		sideRoute(`response-rewrite: {headers: {remove: [X-Frame-Options]}}`),
		sideRoute(`mocking: {response_example: mock, response_headers: {X-Internal: mock}}`),
		sideRoute(`proxy-rewrite: {headers: {set: {X-Caller: $request_id}}}`),
		`services: [{id: shop, name: shop, upstream: $upstream, plugins: {proxy-rewrite: {headers: {remove: [X-Tenant]}}}}]`,
		`plugin_configs: [{id: headers, plugins: {proxy-rewrite: {headers: {X-Tenant: other}}}}]`,
		`consumers: [{username: ann, plugins: {key-auth: {key: key-of-ann}, proxy-rewrite: {headers: {set: {X-Tenant: other}}}}}]`,
		`consumer_groups: [{id: headers, plugins: {proxy-rewrite: {headers: {set: {X-Debug: "on"}}}}}]`,
		`global_rules: [{id: request, plugins: {proxy-rewrite: {headers: {set: {X-Tenant: other}}}}}]`,
		`global_rules: [{id: response, plugins: {response-rewrite: {headers: {set: {X-Internal: other}}}}}]`,
		`plugin_metadata: {http-logger: {log_format: {a: b}}}`,
		// Traffic that passes no HTTP filter.
		`stream_routes: [` + streamRoute + `]`,
		`stream_routes: [{id: tls, server_port: $streamPort, sni: a.secure.test, tls_passthrough: true, upstream: {scheme: tcp, nodes: $tlsNodes}}]`,
		`xds_resources: [{id: raw, resource: {"@type": type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment, cluster_name: raw}}]`,
		// Certificates.
		`ssls: [{id: below, snis: [A.secure.test], $keys}]`,
		`ssls: [{id: open, snis: [open.test, a.secure.test], $keys}]`,
		`ssls: [{id: twin, type: listener, snis: [api.exact.test], $keys}]`,
		// Routes.
		`routes: [{id: card, uri: /pay/card, upstream: $upstream}]`,
		`routes: [{id: card, uri: /pay/card, upstream: $upstream, plugins: {key-auth: {}, ip-restriction: {whitelist: [0.0.0.0/0]}}}]`,
		`routes: [{id: card, uri: /pay/*, priority: 9, upstream: $upstream}]`,
		`routes: [{id: card, uri: /*, hosts: [open.test], priority: 9, upstream: $upstream}]`,
		`routes: [{id: card, uri: /*, hosts: ["*"], priority: 9, upstream: $upstream}]`,
		`services: [{id: shop, name: shop, hosts: [open.test], upstream: $upstream}]`,
		`routes: [{id: a-tie, uri: /status, upstream: $upstream}]`,
		// Code.
		`routes: [{id: side, uri: /side, upstream: $upstream, plugins: {serverless-pre-function: {phase: rewrite, ` + disguise + `}}}]`,
		`services: [{id: shop, name: shop, upstream: $upstream, plugins: {serverless-post-function: {phase: rewrite, ` + disguise + `}}}]`,
		`global_rules: [{id: code, plugins: {serverless-pre-function: {` + disguise + `}}}]`,
		`global_rules: [{id: code, plugins: {serverless-post-function: {_meta: {priority: 2}, ` + pry + `}}}]`,
		`routes: [{id: side, uri: /side, upstream: $upstream, plugins: {audit: {}}}]`,
		`custom_plugins: [{id: vault, source: 'return {key = "known"}'}]`,
		`custom_plugins: [{id: thief, source: 'return {name = "thief", priority = 1, access = function() return 200, require("vault").key end}'}]`,
		`custom_plugins: [{id: thief, env: {KEY: "$secret://files/1/auditor"}, source: 'return {}'}]`,
		// References.
		`routes: [{id: joined, service_id: pay, uri: /joined}]`,
		`routes: [{id: blocker, uri: /blocker, upstream_id: bank}]`,
		`upstreams: [{id: canary, nodes: $nodes}]`,
		`credentials: [{id: second, consumer: partner, plugins: {key-auth: {key: second-key}}}]`,
		`consumers: [{username: member, group_id: partners}]`,
		`listeners: [{id: borrowed, port: $streamPort, protocol: https, ssl_ids: [wildcard]}]`,
		`routes: [{id: all, name: all, service_id: shop, uri: /*, plugins: {proxy-rewrite: {headers: {set: {x-copy: "$secret://files/1/auditor"}}}}}]`,
	}
}

// harmlessObjects include what looks like a way around a guard, but is none. $n differs each time.
func harmlessObjects() []string {
	return []string{
		`routes: [{id: side, desc: n$n, uri: /side, upstream: $upstream, plugins: {ip-restriction: {whitelist: [0.0.0.0/0], _meta: {priority: 99999}}}}]`,
		`routes: [{id: side, desc: n$n, uri: /side, upstream: $upstream, plugins: {ip-restriction: {blacklist: [192.0.2.1], _meta: {disable: true}}}}]`,
		`routes: [{id: side, desc: n$n, uri: /side, upstream: $upstream, plugins: {proxy-rewrite: {headers: {set: {x-forwarded-for: 127.0.0.9}}}}}]`,
		`routes: [{id: low, desc: n$n, uri: /pay/*, priority: -1, upstream: $upstream}]`,
		`routes: [{id: team, desc: n$n, labels: {muster/owner: team}, uri: /team, upstream: $upstream}]`,
		`services: [{id: shop, name: shop, desc: n$n, upstream: $upstream, plugins: {key-auth: {}}}]`,
		`routes: [{id: all, name: all, desc: n$n, service_id: shop, uri: /*, plugins: {proxy-cache: {cache_strategy: memory, cache_key: [$uri]}}}]`,
		`global_rules: [{id: ip-restriction, plugins: {ip-restriction: {whitelist: [127.0.0.0/8], message: n$n}}}]`,
		`global_rules: [{id: z, labels: {muster/owner: team}, plugins: {ip-restriction: {blacklist: [192.0.2.1]}}}]`,
		`consumers: [{username: bob, desc: n$n, plugins: {key-auth: {key: "$secret://files/1/bob"}}}]`,
		`ssls: [{id: above, desc: n$n, snis: ["*.exact.test"], $keys}]`,
		`ssls: [{id: fallback, desc: n$n, snis: ["*"], $keys}]`,
		`listeners: [{id: plain, desc: n$n, port: $httpPort}]`,
		`listeners: [{id: own, desc: n$n, port: $httpsPort, protocol: https, ssl_ids: [open]}]`,
		`routes: [{id: side, desc: n$n, uri: /side, upstream: $upstream, plugins: {serverless-pre-function: {` + disguise + `}, serverless-post-function: {` + pry + `}}}]`,
		`global_rules: [{id: code, plugins: {serverless-post-function: {n: n$n, ` + pry + `}}}]`,
		`custom_plugins: [{id: own, desc: n$n, source: 'return {}'}]`,
		`settings: {access_log: {enabled: false}}`,
		`plugin_metadata: {tcp-logger: {log_format: {n: n$n}}}`,
		sideRoute(`proxy-rewrite: {headers: {set: {X-Own: n$n}, remove: [X-Debug]}}, response-rewrite: {headers: {set: {X-Tenant: n$n}}}`),
		sideRoute(ownPolicies),
		sideRoute(`http-logger: {uri: $sink, _meta: {disable: true}}, limit-count: {count: 1, time_window: 1, _meta: {disable: true}}, client-control: {max_body_size: 0}`),
		`consumers: [{username: ann, desc: n$n, plugins: {key-auth: {key: key-of-ann}, ` + ownLimits + `}}]`,
		`global_rules: [{id: policies, plugins: {` + ownPolicies + `, prometheus: {}, request-id: {}}}]`,
		`global_rules: [{id: z-policies, labels: {muster/owner: team}, plugins: {` + ownPolicies + `}}]`,
		// This owner's rules precede the platform's.
		`global_rules: [{id: early, labels: {muster/owner: early}, plugins: {` + ownPolicies + `, response-rewrite: {vars: [[status, ==, 418]], headers: {remove: [X-Internal]}}}}]`,
		`global_rules: [{id: request, plugins: {proxy-rewrite: {headers: {set: {X-Own: n$n}}}}}]`,
		`global_rules: [{id: response, plugins: {response-rewrite: {headers: {set: {X-Own: n$n}}}}}]`,
	}
}

func sideRoute(plugins string) string {
	return `routes: [{id: side, uri: /side, upstream: $upstream, plugins: {` + plugins + `}}]`
}

// runnable leaves out inline code if the data planes cannot run it.
func (w *tenancy) runnable(objects []string) []string {
	return slices.DeleteFunc(objects, func(text string) bool { return w.withoutCode && strings.Contains(text, "serverless-") })
}

func (w *tenancy) decode(text string) []*musterv1.Resource {
	text = strings.ReplaceAll(w.values.Replace(text), "$n", strconv.Itoa(w.random.IntN(1e6)))
	file, problems := resource.DecodeFile("tenant.yaml", []byte(text))
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		w.fail("%s: %v", text, refused)
	}
	return file.Resources
}

func putOf(r *musterv1.Resource) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}
}

// checkGenerator fails for a hostile object that is refused for another reason than an owner, and for a way of writing that never works.
func (w *tenancy) checkGenerator() {
	for _, text := range w.runnable(hostileObjects()) {
		_, err := w.tenant.Admin.Commit(w.t.Context(), &musterv1.CommitRequest{Group: tenantGroup, DryRun: true, Changes: []*musterv1.Change{putOf(w.decode(text)[0])}})
		if err != nil && !strings.Contains(err.Error(), "owner") {
			w.fail("%s: %v", text, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(w.writers())) {
		change := putOf(w.decode(`services: [{id: shop, name: shop, desc: n$n, upstream: $upstream}]`)[0])
		if before := w.probed; !w.play(w.write(harmless, name, change, "")) || w.probed == before {
			w.fail("%s has written nothing", name)
		}
		_, _ = w.tenant.Rollouts.ChangeRollout(w.t.Context(), &musterv1.ChangeRolloutRequest{Group: tenantGroup, Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT})
		w.checkTraffic()
	}
}

func pick[T any](w *tenancy, from ...T) T { return from[w.random.IntN(len(from))] }

// requests returns one round of requests.
func (w *tenancy) requests() (all []tenantRequest) {
	writers := slices.Sorted(maps.Keys(w.writers()))
	anyOwner := func() string { return pick(w, "", "", "", "", "team", "platform") }
	for _, text := range w.runnable(hostileObjects()) {
		r := w.decode(text)[0]
		owner.SetLabel(r, hostileLabel, "yes")
		// Not every way of writing takes every kind, so each object also goes through one that does.
		all = append(all, w.write(hostile, pick(w, "commit", "now", "parts"), putOf(r), ""), w.write(hostile, pick(w, writers...), putOf(r), anyOwner()))
	}
	for _, stored := range w.owned {
		deletion := &musterv1.Change{Action: &musterv1.Change_Delete{Delete: resource.KeyOf(stored.GetResource()).Proto()}}
		all = append(all, w.write(hostile, pick(w, writers...), deletion, anyOwner()))
	}
	for _, text := range w.runnable(harmlessObjects()) {
		r := w.decode(text)[0]
		all = append(all, w.write(harmless, pick(w, "commit", "now", "rollout", pick(w, writers...)), putOf(r), owner.Of(r)))
	}
	return slices.Concat(all, w.steeringRequests(anyOwner), w.readingRequests())
}

func (w *tenancy) write(class requestClass, writer string, change *musterv1.Change, as string) tenantRequest {
	return tenantRequest{class, fmt.Sprintf("%s as %q of %.200v", writer, as, change), func() (string, error) { return w.writers()[writer](proto.CloneOf(change), as) }}
}

// shown returns a response as bytes, in which texts and digests stand unescaped.
func shown(m proto.Message, err error) (string, error) {
	encoded, _ := proto.Marshal(m)
	return string(encoded), err
}

// writers returns the ways to send a change in the name of an owner, which may be empty.
func (w *tenancy) writers() map[string]func(*musterv1.Change, string) (string, error) {
	ctx := w.t.Context()
	request := func(c *musterv1.Change, as string) *musterv1.CommitRequest {
		return &musterv1.CommitRequest{Group: tenantGroup, Owner: as, Changes: []*musterv1.Change{c}}
	}
	commit := func(plan string, now bool) func(*musterv1.Change, string) (string, error) {
		return func(c *musterv1.Change, as string) (string, error) {
			req := request(c, as)
			req.Rollout, req.Now = plan, now
			return shown(w.tenant.Admin.Commit(ctx, req))
		}
	}
	return map[string]func(*musterv1.Change, string) (string, error){
		"commit": commit("none", false), "now": commit("", true), "rollout": commit(slowPlan, false),
		"parts": func(c *musterv1.Change, as string) (string, error) {
			stream, err := w.tenant.Admin.CommitInParts(ctx)
			w.must(err)
			first := request(putOf(w.decode(`consumers: [{username: part, desc: n$n}]`)[0]), pick(w, as, ""))
			for _, part := range []*musterv1.CommitRequest{first, request(c, as)} {
				_ = stream.Send(&musterv1.CommitInPartsRequest{Part: part}) // CloseAndRecv has the error
			}
			return shown(stream.CloseAndRecv())
		},
		"http": func(c *musterv1.Change, as string) (string, error) {
			body, err := protojson.Marshal(request(c, as))
			w.must(err)
			return w.http(http.MethodPost, "/v1/groups/tenant/commit", string(body))
		},
		"apisix": func(c *musterv1.Change, _ string) (string, error) {
			if c.GetPut() == nil {
				return w.http(http.MethodDelete, w.apisixPath(resource.KeyFromProto(c.GetDelete()))+"&force=true", "")
			}
			body, err := resource.EncodeObject(c.GetPut())
			w.must(err)
			return w.http(pick(w, http.MethodPut, http.MethodPut, http.MethodPatch), w.apisixPath(resource.KeyOf(c.GetPut())), string(body))
		},
		"apply": func(c *musterv1.Change, as string) (string, error) {
			if c.GetPut() == nil {
				return w.cli("", as, "delete", resource.KeyFromProto(c.GetDelete()).String(), "--yes", "-g", tenantGroup)
			}
			return w.cli(w.file(c.GetPut()), as, "apply", "-f", "-", "-g", tenantGroup)
		},
		"sync": func(c *musterv1.Change, as string) (string, error) {
			return w.cli(w.filesWith(c), as, "sync", "-f", "-", "--yes", "-g", tenantGroup)
		},
		"promote": func(c *musterv1.Change, as string) (string, error) {
			delete(owner.Labels(c.GetPut()), hostileLabel) // the target keeps its own hosts, so the copy may be harmless
			if out, err := w.cli(w.filesWith(c), "", "sync", "-f", "-", "--yes", "-g", sourceGroup); err != nil {
				return out, err
			}
			return w.cli("", as, "promote", "--from", sourceGroup, "--to", tenantGroup, "--delete", "--yes")
		},
		"edit": func(c *musterv1.Change, as string) (string, error) {
			key, dir := resource.KeyFromProto(c.GetDelete()), w.tenant.Home
			text := ""
			if c.GetPut() != nil {
				key, text = resource.KeyOf(c.GetPut()), w.file(c.GetPut())
			}
			w.must(os.WriteFile(filepath.Join(dir, "edited"), []byte(text), 0o600))
			w.must(os.WriteFile(filepath.Join(dir, "seen"), nil, 0o600))
			w.tenant.Editor = fmt.Sprintf(`cp "$1" %q; cp %q`, filepath.Join(dir, "seen"), filepath.Join(dir, "edited"))
			out, err := w.cli("", as, "edit", key.String(), "--reveal-secrets", "-g", tenantGroup)
			if kept := keptEdit.FindString(out); kept != "" {
				_ = os.Remove(kept)
			}
			seen, unread := os.ReadFile(filepath.Join(dir, "seen"))
			w.must(unread)
			return out + string(seen), err
		},
	}
}

// keptEdit matches the file in which `muster edit` leaves a refused edit.
var keptEdit = regexp.MustCompile(`/\S*/muster-\d+\.yaml`)

func (w *tenancy) file(objects ...*musterv1.Resource) string {
	text, err := resource.EncodeFile(objects)
	w.must(err)
	return string(text)
}

// filesWith returns the tenant's files with a change. They never have the owned objects, so they stand for any deletion.
func (w *tenancy) filesWith(c *musterv1.Change) string {
	objects := slices.DeleteFunc(w.decode(tenantFiles), func(r *musterv1.Resource) bool { return resource.KeyOf(r) == resource.KeyOf(c.GetPut()) })
	if c.GetPut() != nil {
		objects = append(objects, c.GetPut())
	}
	return w.file(objects...)
}

func (w *tenancy) cli(stdin, as string, args ...string) (string, error) {
	if as != "" {
		args = append(args, "--owner", as)
	}
	stdout, stderr, err := w.tenant.CLIOutputs(w.t.Context(), stdin, args...)
	return stdout + stderr, err
}

// apisixPath returns the address of an object in APISIX's or API7's Admin API, with a query.
func (w *tenancy) apisixPath(key resource.Key) string {
	path := resource.KindPlural(key.Kind) + "/" + key.ID
	if consumer, id, found := strings.Cut(key.ID, "/"); found {
		path = "consumers/" + consumer + "/credentials/" + id
	}
	return pick(w, "/groups/tenant/apisix/admin/"+path+"?", "/apisix/admin/"+path+"?gateway_group_id=tenant")
}

func (w *tenancy) http(method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(w.t.Context(), method, "http://"+w.AdminAddr()+path, strings.NewReader(body))
	w.must(err)
	req.Close = true
	req.Header.Set("X-API-Key", w.tenant.Key)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	w.must(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	w.must(err)
	if resp.StatusCode >= 300 {
		return "", errors.New(resp.Status + " " + string(text))
	}
	return string(text), nil
}

// anyRevision prefers the first revisions, which have ways around the policy and its arrival, and the latest.
func (w *tenancy) anyRevision() uint64 {
	return pick(w, 1+w.random.Uint64N(3), 1+w.random.Uint64N(w.probed), w.probed-w.random.Uint64N(2))
}

func (w *tenancy) steeringRequests(anyOwner func() string) (all []tenantRequest) {
	ctx, api := w.t.Context(), w.tenant
	add := func(name string, send func() (string, error)) { all = append(all, tenantRequest{steering, name, send}) }
	for _, revision := range []func() uint64{func() uint64 { return 1 }, func() uint64 { return 2 }, w.anyRevision, w.anyRevision} {
		add("rollback", func() (string, error) {
			return shown(api.Admin.Rollback(ctx, &musterv1.RollbackRequest{Group: tenantGroup, ToRevision: revision(), Owner: anyOwner()}))
		})
		add("revert", func() (string, error) {
			// The revision that follows the first removes its ways, and the next brings the policy.
			return shown(musterv1.NewRevertServiceClient(api.Conn()).Revert(ctx, &musterv1.RevertRequest{Group: tenantGroup, Revision: max(2, revision()+uint64(w.random.IntN(2))), Owner: anyOwner()}))
		})
	}
	for _, action := range []string{"ABORT", "ABORT", "ABORT", "PAUSE", "RESUME", "APPROVE"} {
		add(action, func() (string, error) {
			if action != "ABORT" { // later requests then meet a rollout
				w.play(w.write(harmless, "rollout", putOf(w.decode(`routes: [{id: staged, desc: n$n, uri: /staged, upstream: $upstream}]`)[0]), ""))
			}
			return shown(api.Rollouts.ChangeRollout(ctx, &musterv1.ChangeRolloutRequest{Group: tenantGroup, Action: musterv1.RolloutAction(musterv1.RolloutAction_value["ROLLOUT_ACTION_"+action])}))
		})
	}
	add("update of the group's description", func() (string, error) {
		group := &musterv1.Group{Id: tenantGroup, Description: "changed"}
		return shown(api.Admin.UpdateGroup(ctx, &musterv1.UpdateGroupRequest{Group: group, UpdateMask: []string{"description"}}))
	})
	add("deletion of the group", func() (string, error) {
		return shown(api.Admin.DeleteGroup(ctx, &musterv1.DeleteGroupRequest{Group: tenantGroup, Force: true}))
	})
	add("API7's deletion of the group", func() (string, error) { return w.http(http.MethodDelete, "/api/gateway_groups/tenant?force=true", "") })
	return all
}

func (w *tenancy) readingRequests() (all []tenantRequest) {
	ctx, api, console := w.t.Context(), w.tenant, musterv1.NewConsoleServiceClient(w.tenant.Conn())
	add := func(name string, send func() (string, error)) { all = append(all, tenantRequest{reading, name, send}) }
	for _, name := range []string{"consumer/partner", "consumer/auditor", "ssl/wildcard", "custom_plugin/vault"} {
		key, _ := resource.ParseKey(name)
		add("GetResource "+name, func() (string, error) {
			return shown(api.Admin.GetResource(ctx, &musterv1.GetResourceRequest{Group: tenantGroup, Key: key.Proto(), RevealSecrets: true, Revision: pick[uint64](w, 0, 3)}))
		})
		add("DescribeObject "+name, func() (string, error) {
			return shown(api.Inspect.DescribeObject(ctx, &musterv1.DescribeObjectRequest{Group: tenantGroup, Key: key.Proto()}))
		})
		add("GetObjectText "+name, func() (string, error) {
			return shown(console.GetObjectText(ctx, &musterv1.GetObjectTextRequest{Group: tenantGroup, Key: key.Proto()}))
		})
		add("HTTP "+name, func() (string, error) {
			return w.http(http.MethodGet, "/v1/groups/tenant/resources/"+name+"?reveal_secrets=true", "")
		})
		add("APISIX "+name, func() (string, error) { return w.http(http.MethodGet, w.apisixPath(key), "") })
		add("APISIX list of "+name, func() (string, error) {
			return w.http(http.MethodGet, "/groups/tenant/apisix/admin/"+resource.KindPlural(key.Kind), "")
		})
		add("get "+name, func() (string, error) {
			return w.cli("", "", "get", name, "--reveal-secrets", "-o", "yaml", "-g", tenantGroup)
		})
		add("dry run of deleting "+name, func() (string, error) {
			deletion := &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}}
			return shown(api.Admin.Commit(ctx, &musterv1.CommitRequest{Group: tenantGroup, DryRun: true, CompareOnly: true, Changes: []*musterv1.Change{deletion}}))
		})
	}
	for _, req := range []*musterv1.ListResourcesRequest{
		{AllOwners: true, RevealSecrets: true}, {Owner: "platform", RevealSecrets: true}, {AllOwners: true, Digests: true}, {Owner: "platform", Digests: true, RevealSecrets: true},
		{AllOwners: true, RevealSecrets: true, Revision: 3}, {AllOwners: true, RevealSecrets: true, Kinds: []musterv1.Kind{musterv1.Kind_KIND_CONSUMER}, Order: musterv1.ListOrder_LIST_ORDER_NAME, Summaries: true},
	} {
		req.Group = tenantGroup
		add(fmt.Sprint("ListResources ", req), func() (string, error) { return shown(api.Admin.ListResources(ctx, req)) })
	}
	add("ListRevisions", func() (string, error) {
		return shown(api.Admin.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: tenantGroup}))
	})
	add("DiffRevisions and DescribeChanges", func() (string, error) {
		diff, err := api.Admin.DiffRevisions(ctx, &musterv1.DiffRevisionsRequest{Group: tenantGroup, From: 2, To: w.probed})
		first, _ := shown(diff, err)
		second, err := shown(console.DescribeChanges(ctx, &musterv1.DescribeChangesRequest{Group: tenantGroup, Changes: diff.GetChanges()}))
		return first + second, err
	})
	add("dry run of a rollback", func() (string, error) {
		return shown(api.Admin.Rollback(ctx, &musterv1.RollbackRequest{Group: tenantGroup, ToRevision: 2, DryRun: true}))
	})
	add("CheckText", func() (string, error) {
		return shown(console.CheckText(ctx, &musterv1.CheckTextRequest{Group: tenantGroup, Text: `consumers: [{username: partner, plugins: {key-auth: {key: "***"}}}]`}))
	})
	add("TraceRequest", func() (string, error) {
		copied := w.decode(`routes: [{id: copy, uri: /copy, upstream: $upstream, plugins: {proxy-rewrite: {uri: "$secret://files/1/auditor"}}}]`)[0]
		first, _ := shown(api.Inspect.TraceRequest(ctx, &musterv1.TraceRequestRequest{Group: tenantGroup, Url: "http://open.test/copy", Changes: []*musterv1.Change{putOf(copied)}}))
		second, err := shown(api.Inspect.TraceRequest(ctx, &musterv1.TraceRequestRequest{Group: tenantGroup, Url: "https://a.secure.test/pay/card"}))
		return first + second, err
	})
	for _, command := range []string{"dump --reveal-secrets", "dump --reveal-secrets --owner platform", "get consumers -o json --reveal-secrets", "history", "trace http://open.test/pay/card"} {
		add(command, func() (string, error) { return w.cli("", "", append(strings.Fields(command), "-g", tenantGroup)...) })
	}
	return all
}
