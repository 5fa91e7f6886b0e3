package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// layout is how the services of a group divide hosts and paths, and what is measured in such a group.
type layout struct {
	id, name   string
	place      func(*musterv1.Service)
	operations []operation
}

type operation struct {
	name string
	run  func(context.Context, *user) error
}

func layouts() []layout {
	return []layout{
		{"hosts", "", func(s *musterv1.Service) { s.Hosts = []string{s.GetId() + ".example.com"} }, append(routeOperations(), otherOperations()...)},
		{"paths", ", all on one host", func(s *musterv1.Service) { s.Hosts, s.PathPrefix = []string{gatewayHost}, "/"+s.GetId() }, routeOperations()},
	}
}

// fill creates the group. Each service has a route with a limit, and a guarded one whose id is derived from its name.
// No two have the same settings. There is a consumer and a shared upstream for every ten services.
func (u *user) fill(ctx context.Context) error {
	var changes []*musterv1.Change
	route := func(r *musterv1.Route, plugin string, values map[string]any) *musterv1.Change {
		r.Desc, r.Plugins = "new", map[string]*structpb.Struct{plugin: config(values)}
		return put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}})
	}
	for i := range u.services {
		nodes, name := []*musterv1.Node{{Host: "127.0.0.1", Port: int32(1 + i)}}, fmt.Sprint("guarded-", i)
		s := &musterv1.Service{Id: serviceID(i), Upstream: &musterv1.Upstream{Nodes: nodes}}
		u.layout.place(s)
		changes = append(changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: s}}),
			route(&musterv1.Route{Id: fmt.Sprint("r", i), ServiceId: s.GetId(), Uris: []string{"/a/*"}},
				"limit-count", map[string]any{"count": 100 + i, "time_window": 60}),
			route(&musterv1.Route{Id: resource.GeneratedID(name), Name: name, ServiceId: s.GetId(), Uris: []string{"/b/*"}},
				"ip-restriction", map[string]any{"whitelist": []any{fmt.Sprintf("10.0.%d.%d", i/256, i%256)}}))
		if i%10 == 0 {
			shared := &musterv1.Upstream{Id: fmt.Sprint("u", i), Nodes: nodes}
			changes = append(changes, keyed(i, fmt.Sprint("key-", i)), put(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: shared}}))
		}
	}
	if _, err := u.api.CreateGroup(asBench(ctx), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: u.group}}); err != nil {
		return err
	}
	for part := range slices.Chunk(changes, 3000) { // so that none times out on a busy machine
		if _, err := u.api.Commit(asBench(ctx), &musterv1.CommitRequest{Group: u.group, Changes: part}); err != nil {
			return err
		}
	}
	// All routes but the last ten, in two pages.
	list := &musterv1.ListResourcesRequest{Group: u.group, Kinds: []musterv1.Kind{musterv1.Kind_KIND_ROUTE}, PageSize: uint32(u.services - 5), Digests: true}
	for range 2 {
		page, err := u.api.ListResources(asBench(ctx), list)
		if err != nil {
			return err
		}
		list.PageToken = page.GetNextPageToken()
	}
	u.token = list.GetPageToken()
	return nil
}

// fillIn replaces # by the number of the run.
func (u *user) fillIn(text string) string { return strings.ReplaceAll(text, "#", fmt.Sprint(u.n)) }

func command(name, stdin, args string) operation {
	return operation{name, func(ctx context.Context, u *user) error {
		return u.muster(ctx, u.fillIn(stdin), strings.Fields(u.fillIn(args))...)
	}}
}

const adminAPI = "/groups/GROUP/apisix/admin/"

func httpCall(name, method, path, body string) operation {
	return operation{name, func(ctx context.Context, u *user) error {
		return u.http(ctx, method, u.fillIn(path), u.fillIn(body))
	}}
}

// routeOperations are those whose cost may depend on the layout.
func routeOperations() []operation {
	const plugins = `"plugins": {"proxy-rewrite": {"uri": "/v#"}}`
	return []operation{
		command("`muster apply` of a route", `routes: [{id: new#, uri: /new#, service_id: s#, `+plugins+`}]`, "apply -f -"),
		command("`muster delete` of a guarded route, by name", "", "delete route/guarded-# --yes"),
		httpCall("PUT of a route", http.MethodPut, adminAPI+"routes/new#", `{"uri": "/new#", "service_id": "s#", `+plugins+`}`),
		httpCall("PUT of a route without hosts", http.MethodPut, adminAPI+"routes/any", `{"uri": "/any#", "upstream_id": "u0", `+plugins+`}`),
	}
}

func otherOperations() []operation {
	const nodes = `"nodes": {"127.0.0.2:#": 1}`
	return []operation{
		command("`muster diff` of a route", `routes: [{id: new#, uri: /new#, service_id: s1}]`, "diff -f - --exit-zero"),
		command("`muster apply --selector`", `routes: [{id: team#, uri: /team#, service_id: s2}]`, "apply -f - --selector team=a"),
		command("`muster get` of a route, by name", "", "get route/guarded-0"),
		command("`muster edit` of a route", "", "edit route/guarded-0"),
		httpCall("PATCH of a route with a limit", http.MethodPatch, adminAPI+"routes/r3", `{"uris": ["/a#/*"]}`),
		httpCall("PUT of a service", http.MethodPut, adminAPI+"services/s4", `{"hosts": ["h#.example.com"], "upstream": {`+nodes+`}}`),
		httpCall("PUT of an upstream", http.MethodPut, adminAPI+"upstreams/u10", `{`+nodes+`}`),
		httpCall("PUT of a consumer", http.MethodPut, adminAPI+"consumers/u0", `{"username": "u0", "plugins": {"key-auth": {"key": "new-#"}}}`),
		{"PUT of a certificate", func(ctx context.Context, u *user) error {
			change, err := u.certs.change(0)
			if err != nil {
				return err
			}
			ssl := change.GetPut().GetSsl()
			return u.http(ctx, http.MethodPut, adminAPI+"ssls/c0", fmt.Sprintf(`{"snis": [%q], "cert": %q, "key": %q}`, ssl.GetSnis()[0], ssl.GetCert(), ssl.GetKey()))
		}},
		httpCall("GET of a route", http.MethodGet, adminAPI+"routes/r5", ""),
		httpCall("A page of 10 routes, as APISIX", http.MethodGet, adminAPI+"routes?page=7&page_size=10", ""),
		httpCall("A page of 10 routes, as API7", http.MethodGet, "/apisix/admin/routes?gateway_group_id=GROUP&page=7&page_size=10", ""),
		{"The last page of 10 routes of `/v1/`", func(ctx context.Context, u *user) error {
			return u.http(ctx, http.MethodGet, "/v1/groups/GROUP/resources?kinds=route&page_size=10&page_token="+u.token, "")
		}},
	}
}
