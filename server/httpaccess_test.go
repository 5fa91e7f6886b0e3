package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
)

// The tests of this file cover every operation of the OpenAPI document. The tenant has the group shop. The
// other group is default, which the APISIX API uses when a request names none and its key has several. What only its owners may know
// begins with "hidden-", and the secrets of both groups end with "-credential".

// objectsOfTenant has objects with the id x.
const objectsOfTenant = `{"changes": [
	{"put": {"service": {"id": "x", "desc": "%[1]s", "upstream": {"nodes": [{"host": "127.0.0.1", "port": 1}]},
		"upstreams": [{"id": "x", "name": "x", "nodes": [{"host": "127.0.0.1", "port": 1}]}]}}},
	{"put": {"route": {"id": "x", "desc": "%[1]s", "service_id": "x", "uris": ["/x"]}}},
	{"put": {"upstream": {"id": "x", "desc": "%[1]s", "nodes": [{"host": "127.0.0.1", "port": 1}]}}},
	{"put": {"consumer": {"username": "x", "desc": "%[1]s"}}},
	{"put": {"credential": {"id": "x", "consumer": "x", "plugins": {"key-auth": {"key": "%[1]s-credential"}}}}},
	{"put": {"plugin_config": {"id": "x", "desc": "%[1]s", "plugins": {"cors": {}}}}},
	{"put": {"consumer_group": {"id": "x", "desc": "%[1]s", "plugins": {"ip-restriction": {"whitelist": ["10.0.0.1"]}}}}},
	{"put": {"global_rule": {"id": "x", "plugins": {"proxy-rewrite": {"headers": {"set": {"Authorization": "%[1]s-credential"}}}}}}},
	{"put": {"plugin_metadata": {"id": "http-logger", "metadata": {"log_format": {"a": "%[1]s"}}}}},
	{"put": {"stream_route": {"id": "x", "desc": "%[1]s", "server_port": 9100, "upstream": {"scheme": "tcp", "nodes": [{"host": "127.0.0.1", "port": 1}]}}}},
	{"put": {"ssl": {"id": "x", "snis": ["x.example.com"], %[2]s}}}
], "message": "%[1]s"}`

// apisixBodies are valid objects of the APISIX API, by a segment of the path. The last one that matches applies.
// PAIR is a certificate with its key.
var apisixBodies = [][2]string{
	{"services", `{"id": "x", "upstream": {"nodes": {"127.0.0.1:2": 1}}}`},
	{"routes", `{"id": "x", "uri": "/y", "upstream": {"nodes": {"127.0.0.1:2": 1}}}`},
	{"upstreams", `{"id": "x", "name": "x", "nodes": {"127.0.0.1:2": 1}}`},
	{"consumers", `{"username": "x"}`},
	{"credentials", `{"id": "x", "plugins": {"key-auth": {"key": "another-long-key"}}}`},
	{"plugin_configs", `{"id": "x", "plugins": {"request-id": {}}}`},
	{"consumer_groups", `{"id": "x", "plugins": {"ip-restriction": {"whitelist": ["10.0.0.2"]}}}`},
	{"global_rules", `{"id": "x", "plugins": {"request-id": {}}}`},
	{"plugin_metadata", `{"id": "http-logger", "log_format": {"a": "b"}}`},
	{"stream_routes", `{"id": "x", "server_port": 9101, "upstream": {"scheme": "tcp", "nodes": {"127.0.0.1:2": 1}}}`},
	{"ssls", `{"id": "x", "snis": ["y.example.com"], PAIR}`},
	{"gateway_groups", `{"name": "new"}`},
}

func tenantServer(t *testing.T) *web {
	cfg := testConfig(t)
	cfg.Logger = slog.New(slog.DiscardHandler) // thousands of refusals
	w := newWeb(start(t, cfg))
	cert, key := newAuthority(t).issue()
	w.pair = fmt.Sprintf(`"cert": %q, "key": %q`, cert, key)
	w.restore()
	for _, name := range auth.RoleNames() {
		role, _ := auth.ParseRole(name)
		w.key(name, &musterv1.Grant{Role: musterv1.Role(role), AllGroups: true})
		w.key(name+"-of-shop", &musterv1.Grant{Role: musterv1.Role(role), Groups: []string{"shop"}})
	}
	w.key("hidden-key", &musterv1.Grant{Role: musterv1.Role_ROLE_ADMIN, Groups: []string{"default"}})
	return w
}

// restore creates the groups and their objects, as far as they are missing or changed, and deletes other objects.
func (w *web) restore() {
	w.t.Helper()
	for id, text := range map[string]string{"shop": "own-text", "default": "hidden-text"} {
		if _, found := w.srv.State().Group(id); !found {
			if _, err := w.admin.CreateGroup(w.ctx(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: id, Description: text}}); err != nil {
				w.t.Fatal(err)
			}
		}
		req := &musterv1.CommitRequest{}
		err := protojson.Unmarshal(fmt.Appendf(nil, objectsOfTenant, text, w.pair), req)
		g, _ := w.srv.State().Group(id)
		for e := range g.View().Entries() {
			if !slices.ContainsFunc(req.GetChanges(), func(c *musterv1.Change) bool { return resource.KeyOf(c.GetPut()) == e.Key }) {
				req.Changes = append(req.Changes, del(e.Key.Kind, e.Key.ID))
			}
		}
		req.Group = id
		if err == nil {
			_, err = w.admin.Commit(w.ctx(), req)
		}
		if err != nil {
			w.t.Fatal(err)
		}
	}
}

// operation is an operation of the document.
type operation struct {
	verb, template string
	grpcMethod     string // empty in the APISIX API
	parameters     openapi3.Parameters
	hasBody        bool
	pair           string
}

func (w *web) operations() (all []operation) {
	for _, template := range slices.Sorted(maps.Keys(w.doc.Paths.Map())) {
		item := w.doc.Paths.Value(template)
		for _, verb := range slices.Sorted(maps.Keys(item.Operations())) {
			op := item.GetOperation(verb)
			method, _ := op.Extensions["x-grpc-method"].(string)
			all = append(all, operation{verb, template, method, slices.Concat(item.Parameters, op.Parameters), op.RequestBody != nil, w.pair})
		}
	}
	return all
}

// in returns a request of the operation for the object x of a group, and whether it is about that group.
func (op operation) in(group string) (e exchange, named bool) {
	e = exchange{verb: op.verb, template: op.template, path: map[string]string{}, query: url.Values{}}
	for _, p := range op.parameters {
		switch name, isGroup := p.Value.Name, p.Value.Name == "group" || p.Value.Name == "gateway_group_id"; {
		case p.Value.In == openapi3.ParameterInPath:
			e.path[name] = cmp.Or(map[string]string{"group": group, "kind": "route", "path": "desc", "name": "cors"}[name], "x")
			named = named || isGroup
		case isGroup:
			named = true
			if group != "default" || op.grpcMethod != "" {
				e.query.Set(name, group)
			}
		}
	}
	if strings.Contains(op.template, "/plugin_metadata/") {
		e.path["id"], e.path["path"] = "http-logger", "log_format/a"
	} else if strings.Contains(op.template, "/global_rules/") || strings.Contains(op.template, "/ssls/") {
		e.path["path"] = "labels/a"
	}
	switch {
	case op.verb == http.MethodDelete && strings.HasSuffix(op.template, "/apisix/admin/services/{id}"):
		e.query.Set("force", "true")
	case strings.HasSuffix(op.template, "/can-i"):
		e.query.Set("verb", "read")
		e.query.Set("kind", "route")
	case !op.hasBody:
	case op.template == "/v1/revocations", op.template == "/v1/readmissions":
		e.body, named = `{"role": "JOIN_ROLE_DATA_PLANE", "id": "x", "group": "`+group+`"}`, true
	case strings.HasSuffix(op.template, "/commit"):
		e.body = `{"changes": [{"put": {"consumer": {"username": "x"}}}]}`
	case strings.HasSuffix(op.template, "/rollback"):
		e.body = `{"to_revision": "1"}`
	case strings.HasSuffix(op.template, "/revert"):
		e.body = `{"revision": "1"}`
	case strings.HasSuffix(op.template, "{path}"):
		e.body = `"changed"`
	case strings.HasSuffix(op.template, "{group}"):
		e.body = `{"description": "changed"}`
	case op.verb == http.MethodPatch && op.grpcMethod == "" && e.path["id"] != "http-logger":
		e.body = `{"labels": {"changed": "yes"}}`
	default:
		e.body = "{}"
		for _, b := range apisixBodies {
			if op.grpcMethod == "" && slices.Contains(strings.Split(op.template, "/"), b[0]) {
				e.body = strings.Replace(b[1], "PAIR", op.pair, 1)
			}
		}
		if op.verb == http.MethodPost { // it only creates
			e.body = strings.NewReplacer(`"x"`, `"y"`, "http-logger", "file-logger").Replace(e.body)
		}
	}
	return e, named
}

// implies reports whether a request of the operation leaves the choice of the group to its key.
func (op operation) implies(e exchange) bool {
	return strings.HasPrefix(op.template, "/apisix/") && !e.query.Has("gateway_group_id")
}

// allowed reports whether a key may call an operation in a group that it sees. For /v1 that is the decision
// about the gRPC method, which TestAuthenticator_EveryMethodRoleAndGroup pins.
func (w *web) allowed(key string, op operation) bool {
	method := op.grpcMethod
	switch {
	case method != "":
	case op.verb == http.MethodGet:
		method = musterv1.AdminService_GetGroup_FullMethodName
	case op.template == "/api/gateway_groups":
		method = musterv1.AdminService_CreateGroup_FullMethodName
	default:
		method = musterv1.AdminService_Commit_FullMethodName
	}
	guard := auth.New(auth.Config{Keys: auth.NewKeys(), Store: accessStore{w.srv.store}})
	_, err := guard.Unary(metadata.NewIncomingContext(w.t.Context(), metadata.Pairs("x-api-key", key)), &musterv1.GetGroupRequest{Group: "shop"},
		&grpc.UnaryServerInfo{FullMethod: method}, func(context.Context, any) (any, error) { return nil, nil }) //nolint:nilnil // no method runs
	return err == nil
}

// groups returns the state of the two groups, which is the same value until they change.
func (w *web) groups() [2]any {
	shop, _ := w.srv.State().Group("shop")
	other, _ := w.srv.State().Group("default")
	return [2]any{shop, other}
}

func TestHTTP_EveryRouteRoleAndGroup(t *testing.T) {
	t.Parallel()
	w := tenantServer(t)
	keys := []string{""}
	for _, role := range auth.RoleNames() {
		keys = append(keys, role, role+"-of-shop")
	}
	for _, op := range w.operations() {
		if op.grpcMethod == musterv1.AccessService_GetIdentityProvider_FullMethodName {
			continue // it needs no key
		}
		// A refusal in the APISIX API shows nothing unless the same request works for another key.
		worked, last := op.grpcMethod != "", ""
		for _, group := range []string{"shop", "default"} {
			e, named := op.in(group)
			if !named && group != "shop" {
				continue
			}
			otherRefusal := "" // of a caller who may not, with another status than 403
			for _, key := range keys {
				before := w.groups()
				code, header, body := w.do(key, e)
				changed := w.groups() != before
				last = fmt.Sprint(code, " ", body)
				works := changed || code == http.StatusCreated ||
					(code == http.StatusConflict && op.verb == http.MethodDelete) || // a group that has objects
					(code == http.StatusOK && (op.verb == http.MethodGet || strings.HasSuffix(op.template, "/validate")))
				tenant, group := strings.HasSuffix(key, "-of-shop"), group
				if tenant && op.implies(e) {
					group = "shop"
				}
				var ok bool
				switch refused := !changed && code >= 400 && code < 500; {
				case key == "":
					ok = refused && code == http.StatusUnauthorized
				case !w.allowed(key, op):
					// The APISIX API reads and checks an object before it writes it.
					ok = refused && (code == http.StatusForbidden || op.grpcMethod == "")
					if code != http.StatusForbidden && (!tenant || group == "shop") {
						otherRefusal = fmt.Sprint(key, " got ", code, " ", body)
					}
				case tenant && group != "shop":
					ok = !changed && code < 500 && !strings.Contains(body, "hidden-")
				default:
					ok = code != http.StatusUnauthorized && code != http.StatusForbidden && code != http.StatusInternalServerError
				}
				if !ok || leaks(key, header, body) || (tenant && (w.groups()[1] != before[1] || strings.Contains(body, "hidden-"))) {
					t.Errorf("%q: %s: %d %s (changed: %t)", key, e, code, body, changed)
				}
				worked = worked || works
				if works && otherRefusal != "" {
					t.Errorf("%s works for %s, but %s", e, key, otherRefusal)
				}
				if changed {
					w.restore()
				}
			}
		}
		if !worked {
			t.Errorf("%s %s needs a request that works in operation.in; the last got %s", op.verb, op.template, last)
		}
	}
}

// leaks reports whether the response to a viewer has a secret.
func leaks(key string, header http.Header, body string) bool {
	seen := fmt.Sprint(header, body)
	return strings.HasPrefix(key, "viewer") && (strings.Contains(seen, "-credential") || strings.Contains(seen, "PRIVATE KEY"))
}

func TestHTTP_NoRequestReadsOrChangesAnotherGroup(t *testing.T) {
	t.Parallel()
	w := tenantServer(t)
	operations := w.operations()
	guesses := rapid.SampledFrom([]string{"true", "1", "x", "default", "shop", "hidden", "route", "../default", "x/../../default", "shop&gateway_group_id=default"})
	step := func(t *rapid.T) {
		op := rapid.SampledFrom(operations).Draw(t, "operation")
		key := rapid.SampledFrom(auth.RoleNames()).Draw(t, "role") + "-of-shop"
		e, _ := op.in(rapid.SampledFrom([]string{"shop", "default"}).Draw(t, "group"))
		for _, p := range op.parameters {
			switch name := p.Value.Name; {
			case rapid.IntRange(0, 3).Draw(t, "set "+name) > 0, name == "force", name == "wait": // shop stays, and nothing waits
			case p.Value.Schema.Value.Type.Is("boolean"):
				e.query.Set(name, "true")
			case p.Value.In == openapi3.ParameterInPath:
				e.path[name] = guesses.Draw(t, name)
			case p.Value.In == openapi3.ParameterInQuery:
				e.query.Set(name, guesses.Draw(t, name))
			}
		}
		if e.body != "" && rapid.IntRange(0, 3).Draw(t, "other body") == 0 {
			e.body = rapid.SampledFrom([]string{`{"group": "default"}`, `{"id": "default"}`, `{"name": "default"}`, `{"gateway_group_id": "default", "id": "x"}`}).Draw(t, "body")
		}
		before := w.groups()
		code, header, body := w.do(key, e)
		if seen := fmt.Sprint(header, body); strings.Contains(seen, "hidden-") || leaks(key, header, body) || w.groups()[1] != before[1] || code == http.StatusInternalServerError {
			t.Fatalf("%s: %s: %d %s", key, e, code, seen)
		}
		if w.groups() != before {
			w.restore()
		}
		// The other group cannot be told from one that does not exist.
		if hidden, named := op.in("default"); named {
			missing, _ := op.in("nowhere")
			if missing.query.Has("gateway_group_id") {
				hidden.query.Set("gateway_group_id", "default")
			}
			code, _, got := w.do(key, hidden)
			wantCode, _, want := w.do(key, missing)
			if code != wantCode || got != strings.ReplaceAll(want, "nowhere", "default") {
				t.Fatalf("%s: %s: %d %s\nand for a missing group: %d %s", key, hidden, code, got, wantCode, want)
			}
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		for range 5 {
			step(t)
		}
	})
}
