package controller

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestTransaction_OffersLessOfWhatIsRefused(t *testing.T) {
	const (
		route    = "routes: [{id: r, host: a.test, uri: /*}]\n"
		service  = "{routes: [{id: r, uri: /*, service_id: s}], services: [{id: s}]}"
		listener = "ssls: [{id: a}, {id: b}]\nlisteners: [{id: l, ssl_ids: [a, b]}]"
	)
	for _, c := range []struct{ name, plan, stored, refused, want string }{
		{"a route is closed", route, "route/r", "route/r", "closed route/r"},
		{"also if its match is refused", `routes: [{id: r, host: a.test, uri: /*, vars: [[uri, "~~", "(?!x)"]]}]`, "route/r", "route/r route/r", "closed route/r"},
		{"but never for the hosts of others", `routes: [{id: r, host: "a b.test", uri: /*}]`, "route/r", "route/r route/r", "delete route/r"},
		{"and is deleted if no match is accepted", route, "route/r", "route/r route/r route/r route/r", "delete route/r"},
		{"a consumer does not stay as it was", "consumers: [{username: ann}]", "consumer/ann", "consumer/ann", "delete consumer/ann"},
		{"what cannot be deleted stays", route, "upstream/u", "upstream/u", "route/r"},
		{"a certificate stays as it was", listener, "ssl/a", "ssl/a", "ssl/b, listener/l a b"},
		{"a listener does without a new one", listener, "", "ssl/a listener/l", "ssl/b, listener/l b"},
		{"but not without all", listener, "", "ssl/a ssl/b listener/l", ""},
		{"a host that cannot verify clients is closed", route + "ssls: [{id: a, snis: [a.test], client: {ca: x}}]", "", "ssl/a", "closed route/r"},
		{"also by a wildcard", route + `ssls: [{id: a, snis: ["*.TEST"], client: {ca: x}}]`, "", "ssl/a", "closed route/r"},
		{"and so are wider routes", `{routes: [{id: r, uri: /*}, {id: s, uri: /*, host: "*.test"}, {id: t, uri: /*, host: b.test}], ssls: [{id: a, snis: [a.test], client: {ca: x}}]}`, "", "ssl/a", "closed route/r, closed route/s, route/t"},
		{"and those of a listener", "{routes: [{id: r, uri: /*, listener_ids: [l]}, {id: s, uri: /*}], listeners: [{id: l, ssl_ids: [a]}], ssls: [{id: a, type: listener, client: {ca: x}}]}", "ssl/a", "ssl/a", "closed route/r, route/s, listener/l a"},
		{"of a plugin config", "{routes: [{id: r, uri: /*, plugin_config_id: p}, {id: s, uri: /*}], plugin_configs: [{id: p}]}", "plugin_config/p", "plugin_config/p", "closed route/r, route/s"},
		{"of a service", service, "service/s", "service/s", "closed route/r"},
		{"a route that is refused with it is not deleted", service, "route/r", "service/s+route/r", "closed route/r"},
		{"a global guard closes all", route + "global_rules: [{id: key-auth, plugins: {key-auth: {}}}]", "", "global_rule/key-auth", "closed route/r"},
		{"other global rules close none", route + "global_rules: [{id: cors, plugins: {cors: {}}}]", "", "global_rule/cors", "route/r"},
		{"secrets of the servers are out of reach", `routes: [{id: r, uri: /*, plugins: {proxy-rewrite: {headers: {x: "$env://KEY"}}}}]`, "", "", "closed route/r"},
	} {
		file, _ := resource.DecodeFile("plan.yaml", []byte(c.plan))
		plan, digests := &translate.Plan{Items: map[resource.Key]*translate.Item{}}, map[resource.Key]string{}
		for _, r := range file.Resources {
			plan.Items[resource.KeyOf(r)] = &translate.Item{Resource: r, Digest: "new", Owners: []translate.Key{{}}}
		}
		if key, err := resource.ParseKey(c.stored); err == nil {
			digests[key] = "old"
		}
		tx := newTransaction(plan, digests, slices.AppendSeq(sortedKeys(plan.Items), maps.Keys(digests)))
		for together := range strings.FieldsSeq(c.refused) {
			bad := &errdetails.BadRequest{}
			for key := range strings.SplitSeq(together, "+") {
				at := slices.IndexFunc(tx.changes(), func(c *musterv1.Change) bool { return keyOf(c).String() == key })
				bad.FieldViolations = append(bad.FieldViolations, &errdetails.BadRequest_FieldViolation{Field: fmt.Sprintf("changes[%d].put", at)})
			}
			refusal, _ := status.New(codes.InvalidArgument, "").WithDetails(bad)
			tx.learn(refusal.Err(), tx.changes())
		}
		var got []string
		for _, change := range tx.changes() {
			text := strings.Join(append([]string{keyOf(change).String()}, change.GetPut().GetListener().GetSslIds()...), " ")
			if change.GetPut() == nil {
				text = "delete " + text
			} else if change.GetPut().GetRoute().GetPlugins()["mocking"] != nil {
				text = "closed " + text
			}
			got = append(got, text)
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestOffer_AWidenedRoutePrecedesWidePriorities(t *testing.T) {
	file, _ := resource.DecodeFile("plan.yaml", []byte(`routes: [{id: r, host: a.test, uri: "/a/{id}"}]`))
	key := resource.KeyOf(file.Resources[0])
	tx := newTransaction(&translate.Plan{Items: map[resource.Key]*translate.Item{key: {Resource: file.Resources[0]}}}, nil, nil)
	tx.refusals[key] = make([]refusal, 2)
	if r, _ := tx.offer(key); fmt.Sprint(r.GetRoute().GetUris()) != "[/a/*]" || resource.RoutePriority(r.GetRoute()) != math.MaxInt64 {
		t.Errorf("got %v", r)
	}
}

func TestClosedAfter_KeepsTheLiteralStartOfAPath(t *testing.T) {
	file, _ := resource.DecodeFile("plan.yaml", []byte(`routes: [{id: r, host: a.test, uri: /*, vars: [[uri, "~*", "^/admin/(a$|b)"]]}]`))
	r := closedAfter(file.Resources[0].GetRoute(), make([]refusal, 2)).GetRoute()
	if got := fmt.Sprint(r.Hosts, r.Vars.AsSlice()); got != "[a.test] [[uri ~* ^/admin/]]" || r.Plugins["mocking"] == nil {
		t.Errorf("got %s, %v", got, r.Plugins)
	}
}
