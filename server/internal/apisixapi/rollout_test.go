package apisixapi_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/dataplane"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestWrite_SkipsTheGroupsPlanAndRespectsARollout(t *testing.T) {
	t.Parallel()
	s := start(t)
	_, err := s.admin.UpdateGroup(s.asAdmin(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "default", Rollout: "50%:approve"}, UpdateMask: []string{"rollout"}})
	must(t, err)
	const services, body = "/apisix/admin/services/", `{"upstream": {"nodes": {"10.0.1.1:80": 1}}}`

	// No data plane is connected, so a rollout could not start.
	got := s.want(201, "PUT", services+"a", body)
	if warning, _ := got.at("/warnings/0").(string); !strings.Contains(warning, "rollout plan") || !strings.Contains(got.header.Get("Warning"), "rollout plan") {
		t.Errorf("no warning in %s %v", got.body, got.header)
	}
	s.want(200, "POST", "/apisix/admin/configs/validate", `{"services": [{"id": "b", "upstream": {"nodes": {"10.0.1.1:80": 1}}}]}`)
	if got := s.want(201, "PUT", "/apisix/admin/consumers", `{"username": "ann"}`); got.at("/warnings") != nil {
		t.Errorf("no plan stages a consumer, but got %s", got.body)
	}

	ctx, cancel := context.WithCancel(t.Context())
	var plane sync.WaitGroup
	defer plane.Wait()
	defer cancel()
	plane.Go(func() {
		if err := dataplane.Subscribe(ctx, dataplane.Config{
			Servers: []string{s.XDSAddr().String()}, Insecure: true, Group: "default", NodeID: "gw",
			Handler: dataplane.HandlerFunc(func(context.Context, *dataplane.Update) error { return nil }),
		}); err != nil {
			t.Error(err)
		}
	})
	s.until(func() bool { return s.do("PUT", services+"a?wait=acked", body, nil).status == 200 })
	file, problems := resource.DecodeFile("a.yaml", []byte("services: [{id: a, name: a, upstream: {nodes: [{host: 10.0.1.2, port: 80}]}}]"))
	must(t, problems.Err())
	s.commit(&musterv1.CommitRequest{Group: "default", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: file.Resources[0]}}}})

	for method, body := range map[string]string{"PUT": body, "PATCH": `{"desc": "x"}`, "DELETE": ""} {
		got := s.want(409, method, services+"a", body)
		if message, _ := got.at("/error_msg").(string); !strings.Contains(message, "is staged in rollout") {
			t.Errorf("%s: %s", method, got.body)
		}
		s.checkAgainstDocument(got)
	}
	s.want(201, "PUT", services+"b", body)

	// A form reaches no data plane, so even a staged object can get one.
	const exact = "/groups/default" + services + "a"
	s.want(200, "PUT", exact, `{"name": "a", "labels": {}, "upstream": {"nodes": [{"host": "10.0.1.2", "port": 80}]}}`)
	if got := s.want(200, "GET", exact, ""); got.at("/value/labels") == nil {
		t.Errorf("got %s", got.body)
	}
}
