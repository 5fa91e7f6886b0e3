package server

import (
	"bufio"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestHTTP_WaitsAndAnswersOnce(t *testing.T) {
	t.Parallel()
	w := newWeb(start(t, testConfig(t)))
	w.group("shop")
	w.group("idle")
	w.key("ci", &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, AllGroups: true, Rules: []*musterv1.Rule{{Verb: "write", Kind: "*"}, {Verb: "delete", Kind: "*"}}})
	w.dataPlane("gw", "shop", func(c *adsClient, _ *corev3.Node) {
		c.refuse = func(_ string, r *discoveryv3.Resource) string {
			return map[string]string{"service/bad": "no room"}[r.GetName()]
		}
	})
	testwait.Until(t, "the data plane is connected", func() bool {
		_, _, body := w.do("ci", w.parse("GET /v1/groups/shop", ""))
		return strings.Contains(body, `"data_planes":1`)
	})
	service := func(id string) string {
		return `{"changes": [{"put": {"service": {"id": "` + id + `", "upstream": {"nodes": [{"host": "127.0.0.1", "port": 1}]}}}},
			{"put": {"route": {"id": "r", "service_id": "` + id + `", "uris": ["/"]}}}]}`
	}
	for _, c := range []struct {
		request, body string
		code          int
		want          []string
	}{
		{"POST /v1/groups/shop/commit?wait=acked&wait_timeout=120", service("good"), 200, []string{`"revision":"1"`}},
		{"GET /v1/groups/shop/wait", "", 200, []string{`{"result":{"revision":"1","acked":1,"connected":1,"done":true`}},
		{"POST /v1/groups/shop/commit?wait=acked:50&wait_timeout=120", service("bad"), 424, []string{
			"stored as revision 2, but 1 of 1 data planes rejected it; gw: no room", `"reason":"NOT_ACKNOWLEDGED"`, `"metadata":{"revision":"2"}`, "WaitResponse", "CommitResponse",
		}},
		{"GET /v1/groups/shop/wait", "", 424, []string{"revision 2 is stored, but 1 of 1 data planes rejected it"}},
		{"POST /v1/groups/shop/rollback?wait=acked&wait_timeout=120", `{"to_revision": "1"}`, 200, []string{`"revision":"3"`}},
		{"POST /v1/groups/shop/commit?wait=acked&dry_run=true", service("other"), 400, []string{"cannot be combined with dry_run"}},
		{"POST /v1/groups/shop/revert?wait=acked&wait_timeout=120", `{"revision": "3"}`, 424, []string{"stored as revision 4, but 1 of 1 data planes rejected it"}},
		{"POST /v1/groups/idle/commit?wait=acked", service("good"), 424, []string{"stored as revision 1, but no data plane is connected"}},
		{"PATCH /v1/groups/idle?wait=acked", `{"description": "new"}`, 424, []string{"no data plane is connected"}},
		{"GET /v1/groups/idle/wait?timeout=0.01s", "", 424, []string{"no data plane is connected"}},
		{"GET /v1/groups/idle/wait?revision=9", "", 400, []string{"does not exist yet"}},
		{"GET /v1/groups/nowhere/wait", "", 404, []string{"GROUP_NOT_FOUND"}},
		{"GET /v1/summaries/watch?once=true", "", 200, []string{`{"result":{"initial":true`, `"id":"idle"`}},
	} {
		e, key := w.parse(c.request, c.body), "ci"
		e.accept = "application/json"
		if e.verb == http.MethodPatch {
			key = testKey
		}
		code, header, body := w.do(key, e)
		for _, want := range c.want {
			if code != c.code || header.Get("Content-Type") != e.accept || !strings.Contains(body, want) {
				t.Fatalf("%s: %d %s\nwant %d %s", c.request, code, body, c.code, want)
			}
		}
	}

	for path, accept := range map[string]string{"/v1/groups/idle/wait": "application/json, text/plain, */*", "/v1/summaries/watch": "application/json"} {
		resp := get(t, w.client, w.base+path, "X-API-KEY", "ci", "Accept", accept) //nolint:bodyclose // get closes it
		if line, err := bufio.NewReader(resp.Body).ReadString('\n'); err != nil || resp.Header.Get("Content-Type") != "application/x-ndjson" {
			t.Errorf("%s with %s is no stream: %s, %v", path, accept, line, err)
		}
	}
}

func TestHTTP_AGroupThatWasReadCanBePatched(t *testing.T) {
	t.Parallel()
	w := newWeb(start(t, testConfig(t)))
	w.do(testKey, w.parse("POST /v1/groups", `{"id": "shop", "name": "The shop", "labels": {"team": "a"}, "min_data_planes": 2}`))
	w.do(testKey, w.parse("PATCH /v1/groups/shop/quota", `{"objects": "9"}`))
	w.key("team", &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{"shop"}})
	for i, c := range []struct {
		edit string
		code int
		want string
	}{
		{`{"description": "new"}`, 200, `"description":"new","labels":{"team":"a"}`},
		{`{}`, 200, `"min_data_planes":2`},
		{`{"level": 4}`, 400, "group.level: is set by the server"},
		{`{"id": "other"}`, 400, "group.id"},
		{`{"type": "api7_ingress_controller"}`, 400, "group.type: cannot be changed after creation"},
		{`{"quota": {"objects": "99"}}`, 400, "group.quota: cannot be changed here"},
		{`{"revision": "99"}`, 400, "group.revision: is set by the server"},
		{`{"created_at": "2020-01-01T00:00:00Z"}`, 400, "group.created_at: is set by the server"},
	} {
		e := w.parse("GET /v1/groups/The%20shop", "")
		_, _, body := w.do("team", e)
		var read struct{ Group map[string]any }
		for _, text := range []string{body, `{"group": ` + c.edit + `}`} {
			if err := json.Unmarshal([]byte(text), &read); err != nil {
				t.Fatal(err)
			}
		}
		w.commit("shop", put(serviceOf("s", int32(i+1)))) // the group moves on
		edited, _ := json.Marshal(read.Group)
		e.verb, e.body = http.MethodPatch, string(edited)
		if code, _, body := w.do("team", e); code != c.code || !strings.Contains(body, c.want) {
			t.Errorf("%s: %d %s\nwant %d %s", c.edit, code, body, c.code, c.want)
		}
	}
}
