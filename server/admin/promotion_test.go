package admin

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// shopIn is a service whose hosts, nodes and secret are those of a group.
const shopIn = `
services:
  - id: shop
    name: shop
    desc: %[2]s
    hosts: [shop.%[1]s.test]
    upstream: {nodes: [{host: node.%[1]s.test, port: 80}]}
    routes: [{id: cart, name: cart, uris: [/cart], plugins: {csrf: {key: hidden-in-%[1]s}}}]
consumers: [{username: ann, credentials: [{id: k, type: key-auth, config: {key: hidden-key-in-%[1]s}}]}]`

var shopKey = &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: "shop"}

// promotions has the groups staging and g, each with a shop, and an empty one.
type promotions struct {
	*harness
	musterv1.PromotionServiceClient
}

func newPromotions(t *testing.T) promotions {
	t.Helper()
	h := promotions{harness: newHarness(t)}
	h.PromotionServiceClient = musterv1.NewPromotionServiceClient(h.conn)
	h.svc.cfg.Plugins = plugin.Set()
	for _, id := range []string{"staging", "g", "empty"} {
		h.create(&musterv1.Group{Id: id})
	}
	h.write("staging", filePuts(t, shopIn, "staging", "new")...)
	h.write("g", filePuts(t, shopIn, "g", "old")...)
	return h
}

func (h promotions) create(g *musterv1.Group) {
	g.Name = g.GetId()
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: g}})
}

func (h promotions) write(group string, changes ...*musterv1.Change) {
	h.t.Helper()
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: group, Changes: changes}}})
}

func (h promotions) key(name string, g *musterv1.Grant) string {
	hash := sha256.Sum256([]byte(name))
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
		Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: name, Sha256: hash[:], Grant: g}},
	}}})
	return name
}

func shopTo(target string, given ...*musterv1.Resource) *musterv1.PlanPromotionRequest {
	return &musterv1.PlanPromotionRequest{Source: "staging", Group: target, Key: shopKey, Given: given}
}

// plan plans as an admin, who may read secrets, and fails the test if the response has one.
func (h promotions) plan(req *musterv1.PlanPromotionRequest) *musterv1.PlanPromotionResponse {
	h.t.Helper()
	resp, err := h.PlanPromotion(h.as(adminKey), req)
	if err != nil || strings.Contains(protojson.Format(resp), "hidden") {
		h.t.Fatalf("plan: %v, %v", resp, err)
	}
	return resp
}

func (h promotions) content(group string) (text string) {
	g, _ := h.store.State().Group(group)
	for e := range g.View().Entries() {
		text += spaces.ReplaceAllString(protojson.Format(e.Resource), "")
	}
	return text
}

func (h promotions) targets(key string, of *musterv1.ResourceKey) string {
	h.t.Helper()
	resp, err := h.ListPromotionTargets(h.as(key), &musterv1.ListPromotionTargetsRequest{Group: "staging", Key: of})
	if err != nil {
		h.t.Fatal(err)
	}
	return strings.Join(resp.GetGroups(), " ")
}

func problemsIn(resp *musterv1.PlanPromotionResponse) (lines []string) {
	for _, p := range resp.GetProblems() {
		lines = append(lines, fmt.Sprint(resource.KeyFromProto(p.GetKey()), " ", p.GetPath(), " ", p.GetMissing()))
	}
	return lines
}

func givenIn(t *testing.T, objects ...string) (given []*musterv1.Resource) {
	t.Helper()
	for _, text := range objects {
		r := &musterv1.Resource{}
		if err := protojson.Unmarshal([]byte(text), r); err != nil {
			t.Fatal(err)
		}
		given = append(given, r)
	}
	return given
}

func TestPromotion_CommitsWhatWasPlannedAndKeepsTheTargetsValues(t *testing.T) {
	h := newPromotions(t)
	h.write("g", put(routeOf("legacy", "shop", "/legacy")))
	resp := h.plan(shopTo("g"))
	if d := resp.GetDifferences(); len(d) != 1 || d[0].GetKey().GetId() != "legacy" || !d[0].GetSelected() {
		t.Errorf("differences: %v", d)
	}
	h.write("staging", filePuts(t, shopIn, "staging", "unreviewed")...)
	h.write("g", put(serviceOf("other", "10.0.0.1")))
	if _, err := h.admin.Commit(h.as(adminKey), resp.GetCommit()); err != nil {
		t.Fatal(err)
	}
	got := h.content("g")
	for _, want := range []string{`"desc":"new"`, "shop.g.test", "node.g.test", "hidden-in-g", "hidden-key-in-g", "/legacy"} {
		if !strings.Contains(got, want) || strings.Contains(got, "staging") {
			t.Errorf("want %s and nothing of staging in %s", want, got)
		}
	}
	if message := resp.GetCommit().GetMessage(); message != "promoted from staging r1" {
		t.Errorf("message: %s", message)
	}
}

func TestPromotion_ConflictsWithAChangeOfItsObjects(t *testing.T) {
	for name, change := range map[string]*musterv1.Change{
		"changed":                       put(serviceOf("shop", "10.0.0.9")),
		"changed, and planned as equal": put(routeOf("cart", "shop", "/basket")),
		"deleted":                       del(musterv1.Kind_KIND_ROUTE, "cart"),
		"created":                       put(routeOf("pay", "shop", "/theirs")),
	} {
		t.Run(name, func(t *testing.T) {
			h := newPromotions(t)
			h.write("staging", put(routeOf("pay", "shop", "/pay")))
			resp := h.plan(shopTo("g"))
			h.write("g", change)
			if _, err := h.admin.Commit(h.as(adminKey), resp.GetCommit()); status.Code(err) != codes.Aborted {
				t.Errorf("commit: %v", err)
			}
		})
	}
}

func TestPromotion_AsksForWhatTheTargetLacks(t *testing.T) {
	h := newPromotions(t)
	h.write("staging", filePuts(t, `
upstreams: [{id: pool, type: least_conn, pass_host: rewrite, upstream_host: pool.staging.test, nodes: [{host: pool.staging.test, port: 80}]}]
routes: [{id: pay, service_id: shop, uris: [/pay], upstream_id: pool}]`)...)
	resp := h.plan(shopTo("empty"))
	want := []string{
		"route/cart plugins.csrf.key true", "service/shop hosts true", "service/shop upstream.nodes true", "upstream/pool nodes true", "upstream/pool upstream_host true",
	}
	if got := problemsIn(resp); !slices.Equal(got, want) || resp.GetCommit() != nil || len(resp.GetIncomplete()) != 3 {
		t.Fatalf("problems %q in %v", got, resp)
	}
	pool := resp.GetIncomplete()[2]
	pool.GetUpstream().Nodes, pool.GetUpstream().UpstreamHost = []*musterv1.Node{{Host: "10.0.0.2", Port: 80}}, "pool.test"
	resp = h.plan(shopTo("empty", append(givenIn(t,
		`{"service": {"id": "shop", "hosts": ["shop.test"], "upstream": {"nodes": [{"host": "10.0.0.1", "port": 80}]}}}`,
		`{"route": {"id": "cart", "plugins": {"csrf": {"key": "typed"}}}}`), pool)...))
	if _, err := h.admin.Commit(h.as(adminKey), resp.GetCommit()); err != nil {
		t.Fatal(err, problemsIn(resp))
	}
	if got := h.content("empty"); strings.Contains(got, "staging") || !strings.Contains(got, "typed") || !strings.Contains(got, "least_conn") || strings.Contains(got, "ann") {
		t.Errorf("the target has %s", got)
	}
}

func TestPromotion_RefusesWrongRequests(t *testing.T) {
	h := newPromotions(t)
	for field, change := range map[string]func(*musterv1.PlanPromotionRequest){
		"source": func(r *musterv1.PlanPromotionRequest) { r.Source = "g" },
		"key": func(r *musterv1.PlanPromotionRequest) {
			r.Key = &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_CONSUMER, Id: "ann"}
		},
		"owner":    func(r *musterv1.PlanPromotionRequest) { r.Owner = "platform" },
		"given":    func(r *musterv1.PlanPromotionRequest) { r.Given = slices.Repeat(givenIn(t, `{}`), maxGiven+1) },
		"given[0]": func(r *musterv1.PlanPromotionRequest) { r.Given = givenIn(t, `{}`) },
		"given[1]": func(r *musterv1.PlanPromotionRequest) {
			r.Given = givenIn(t, `{"service": {"id": "shop"}}`, `{"consumer": {"username": "ann"}}`)
		},
	} {
		req := shopTo("g")
		change(req)
		if _, err := h.PlanPromotion(h.as(adminKey), req); violationsIn(err)[field] == nil {
			t.Errorf("%s: %v", field, err)
		}
	}
}

func TestPromotion_RefusesASourceInARollout(t *testing.T) {
	h := newPromotions(t)
	h.stored(starting(put(serviceOf("other", "10.0.0.1"))))
	_, err := h.PlanPromotion(h.as(adminKey), &musterv1.PlanPromotionRequest{Source: "g", Group: "staging", Key: shopKey})
	wantCode(t, err, codes.FailedPrecondition, ReasonRefused)
	if !strings.Contains(err.Error(), "group g is in rollout 2") {
		t.Error(err)
	}
}

func TestPromotion_AHiddenGroupLooksMissing(t *testing.T) {
	h := newPromotions(t)
	ctx := h.as(h.key("tenant", &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{"g"}}))
	for name, call := range map[string]func(group string) (proto.Message, error){
		"source": func(group string) (proto.Message, error) {
			return h.PlanPromotion(ctx, &musterv1.PlanPromotionRequest{Source: group, Group: "g", Key: shopKey})
		},
		"target": func(group string) (proto.Message, error) {
			return h.PlanPromotion(ctx, &musterv1.PlanPromotionRequest{Source: "g", Group: group, Key: shopKey})
		},
		"targets": func(group string) (proto.Message, error) {
			return h.ListPromotionTargets(ctx, &musterv1.ListPromotionTargetsRequest{Group: group, Key: shopKey})
		},
		"variants": func(group string) (proto.Message, error) {
			return h.ListVariants(ctx, &musterv1.ListVariantsRequest{Groups: []string{"g", group}, Key: shopKey})
		},
	} {
		seen := func(group string) string {
			_, err := call(group)
			wantCode(t, err, codes.NotFound, ReasonGroupNotFound)
			return strings.ReplaceAll(fmt.Sprint(err, infoIn(err)), group, "GROUP")
		}
		if hidden, missing := seen("staging"), seen("nowhere"); hidden != missing {
			t.Errorf("%s: %s, and for a missing group %s", name, hidden, missing)
		}
	}
}

func TestPromotion_NeedsTheRightToWriteEachKind(t *testing.T) {
	h := newPromotions(t)
	h.create(&musterv1.Group{Id: "controlled", Type: "api7_ingress_controller", ManagedBy: new("ingress")})
	h.create(&musterv1.Group{Id: "template", Template: "platform"})
	cart := &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "cart"}
	writer := func(kinds ...string) string {
		grant := &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"staging", "g"}}
		for _, kind := range kinds {
			grant.Rules = append(grant.Rules, &musterv1.Rule{Verb: "write", Kind: kind})
		}
		return h.key(strings.Join(kinds, "-"), grant)
	}
	routes := writer("route")
	for _, c := range []struct {
		key     string
		of      *musterv1.ResourceKey
		targets string
		want    codes.Code
	}{
		{viewerKey, shopKey, "", codes.PermissionDenied},
		{routes, shopKey, "", codes.PermissionDenied},
		{writer("service"), shopKey, "", codes.PermissionDenied},
		{routes, cart, "g", codes.OK},
		{writer("service", "route"), shopKey, "g", codes.OK},
		{editorKey, shopKey, "empty g", codes.OK},
	} {
		resp, err := h.PlanPromotion(h.as(c.key), &musterv1.PlanPromotionRequest{Source: "staging", Group: "g", Key: c.of})
		if err == nil {
			_, err = h.admin.Commit(h.as(c.key), resp.GetCommit())
		}
		if targets := h.targets(c.key, c.of); status.Code(err) != c.want || targets != c.targets {
			t.Errorf("%s promotes %s: %v, with the targets %q", c.key, c.of.GetId(), err, targets)
		}
	}
	if targets := h.targets(editorKey, &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_CONSUMER, Id: "ann"}); targets != "" {
		t.Errorf("a consumer has the targets %q", targets)
	}
}

func TestPromotion_CopiesTheObjectsOfOneOwner(t *testing.T) {
	h := newPromotions(t)
	h.create(&musterv1.Group{Id: "template", Template: "platform"})
	h.write("staging", put(ownedBy("platform", serviceOf("pay", "10.0.0.1"))), put(ownedBy("platform", routeOf("owned", "pay", "/a"))), put(routeOf("plain", "pay", "/b")))
	pay := &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: "pay"}
	req := &musterv1.PlanPromotionRequest{Source: "staging", Group: "g", Key: pay, Owner: "platform", Given: []*musterv1.Resource{serviceOf("pay", "10.0.0.2")}}
	groups := []string{"staging", "g"}
	tenant := h.key("tenant", &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: groups})
	team := h.key("team", &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: groups, Owners: []string{"platform"}})
	if got := []string{h.targets(tenant, pay), h.targets(team, pay), h.targets(editorKey, pay)}; !slices.Equal(got, []string{"", "g", "empty g template"}) {
		t.Errorf("targets: %q", got)
	}
	if _, err := h.PlanPromotion(h.as(tenant), req); status.Code(err) != codes.PermissionDenied {
		t.Errorf("without the owner: %v", err)
	}
	resp, err := h.PlanPromotion(h.as(team), req)
	if err == nil {
		_, err = h.admin.Commit(h.as(team), resp.GetCommit())
	}
	if got := h.content("g"); err != nil || !strings.Contains(got, `"owned"`) || strings.Contains(got, `"plain"`) {
		t.Errorf("%v; the target has %s", err, got)
	}
	if w := resp.GetWarnings(); len(w) != 1 || w[0].GetField() != "route/plain" {
		t.Errorf("warnings: %v", w)
	}

	// Its commit has preconditions, with which it could take the object over.
	h.write("empty", put(serviceOf("pay", "10.0.0.3")), put(ownedBy("platform", serviceOf("shop", "10.0.0.3"))))
	req.Group = "empty"
	for want, resp := range map[string]*musterv1.PlanPromotionResponse{"without an owner": h.plan(req), "belongs to the owner platform": h.plan(shopTo("empty"))} {
		if p := resp.GetProblems(); resp.GetCommit() != nil || len(p) != 1 || !strings.Contains(p[0].GetMessage(), want) {
			t.Errorf("want %q in %v", want, resp)
		}
	}
}

func TestPromotion_BoundsItsLists(t *testing.T) {
	h := newPromotions(t)
	var changes []*musterv1.Change
	for i := range 2 * maxViolations {
		route := routeOf(fmt.Sprint("r", i), "shop", fmt.Sprint("/", i))
		route.GetRoute().Hosts = []string{"own.staging.test"}
		changes = append(changes, put(route), put(serviceOf(fmt.Sprint("s", i), "10.0.0.1")))
	}
	h.write("staging", changes...)
	resp := h.plan(shopTo("g"))
	if len(resp.GetProblems()) != maxViolations || len(resp.GetDifferences()) != maxDifferences || resp.GetDifferenceCount() != 2*maxViolations {
		t.Errorf("%d problems, %d of %d differences", len(resp.GetProblems()), len(resp.GetDifferences()), resp.GetDifferenceCount())
	}
}

func (h promotions) variants(key string, req *musterv1.ListVariantsRequest) (rows []string) {
	h.t.Helper()
	resp, err := h.ListVariants(h.as(key), req)
	if err != nil || strings.Contains(protojson.Format(resp), "hidden") {
		h.t.Fatalf("variants: %v, %v", resp, err)
	}
	for _, v := range resp.GetVariants() {
		rows = append(rows, strings.Join(strings.Fields(fmt.Sprint(v.GetGroup(), " ", v.GetState(), " ", v.GetLetter(), " ", v.GetRevision(), " ", v.GetResource().GetRoute().GetName())), " "))
	}
	return rows
}

func TestVariants_OfTheGroupsThatTheCallerSees(t *testing.T) {
	h := newPromotions(t)
	h.create(&musterv1.Group{Id: "twice"})
	h.create(&musterv1.Group{Id: "us"})
	h.create(&musterv1.Group{Id: "template", Template: "platform"})
	h.write("us", filePuts(t, strings.ReplaceAll(shopIn, "id: shop", ""), "us", "new")...)
	for _, digit := range []string{"a", "b"} {
		namesake := serviceOf(strings.Repeat(digit, 40), "10.0.0.1")
		namesake.GetService().Name = "shop"
		h.write("twice", put(namesake))
	}
	tenant := h.key("tenant", &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"staging", "empty"}})
	cart := &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "cart"}
	check := func(key string, req *musterv1.ListVariantsRequest, want ...string) {
		t.Helper()
		if got := h.variants(key, req); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", key, got, want)
		}
	}
	// As on the command line, another id makes another variant.
	check(adminKey, &musterv1.ListVariantsRequest{Key: shopKey}, "empty absent 0", "g stored A 1", "staging stored B 1", "twice ambiguous 0", "us stored C 1")
	check(tenant, &musterv1.ListVariantsRequest{Key: shopKey}, "empty absent 0", "staging stored A 1")
	check(adminKey, &musterv1.ListVariantsRequest{Key: cart, Groups: []string{"staging", "g", "template"}}, "staging stored A 1 cart", "g stored A 1 cart", "template absent 0")

	h.stored(starting(del(musterv1.Kind_KIND_ROUTE, "cart"), put(serviceOf("shop", "10.0.0.1"))))
	check(adminKey, &musterv1.ListVariantsRequest{Key: cart, Groups: []string{"g"}}, "g staged deletion A 1 cart")
	check(adminKey, &musterv1.ListVariantsRequest{Key: shopKey, Groups: []string{"g"}}, "g staged A 2")

	_, err := h.ListVariants(h.as(adminKey), &musterv1.ListVariantsRequest{Key: cart, Groups: slices.Repeat([]string{"g"}, maxComparedGroups+1)})
	wantCode(t, err, codes.InvalidArgument, ReasonInvalid)
}

func TestListVariants_FindsADerivedIDByItsName(t *testing.T) {
	h := newPromotions(t)
	const derived = "services: [{name: %s, upstream: {nodes: [{host: a.test}]}, routes: [{name: cart, uris: [/%[1]s]}]}]"
	h.create(&musterv1.Group{Id: "other"})
	h.write("other", filePuts(t, derived, "blog")...)
	puts := filePuts(t, derived, "shop")
	h.write("empty", puts...)
	for _, put := range puts {
		key := resource.KeyOf(put.GetPut())
		resp, err := h.ListVariants(h.as(adminKey), &musterv1.ListVariantsRequest{Key: key.Proto()})
		var got []string
		for _, v := range resp.GetVariants() {
			got = append(got, v.GetGroup()+" "+v.GetState())
		}
		if want := []string{"empty stored", "g stored", "other absent", "staging stored"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %q, %v; want %q", key, got, err, want)
		}
	}
}
