package server

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Only the refusal before decoding speaks of the request alone.
// Not parallel: with the race detector, its last commit needs seconds of a core, and has a deadline.
func TestQuota_RefusesLargeRequestsBeforeDecoding(t *testing.T) {
	n := start(t, testConfig(t))
	for group, quota := range map[string]*musterv1.Quota{"small": {CompiledBytes: proto.Uint64(4 << 20)}, "few": {Objects: proto.Uint64(2)}, "hidden": {}} {
		n.group(group)
		if _, err := musterv1.NewAccessServiceClient(n.conn).SetQuota(n.ctx(), &musterv1.SetQuotaRequest{Group: group, Quota: quota}); err != nil {
			t.Fatal(err)
		}
	}
	n.key("tenant", &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{"small", "few"}})
	n.key("viewer", &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"small"}})
	route := func(id string, values int) string {
		return fmt.Sprintf(`{"id": %q, "uris": ["/a"], "upstream": {"nodes": [{"host": "127.0.0.1", "port": 80, "weight": 1}]},
			"plugins": {"request-validation": {"body_schema": {"default": [%s[]]}}}}`, id, strings.Repeat("[],", values))
	}
	changes := func(routes, values int) (all []*musterv1.Change) {
		for i := range routes {
			r := &musterv1.Route{}
			if err := protojson.Unmarshal([]byte(route(fmt.Sprint("r", i), values)), r); err != nil {
				t.Fatal(err)
			}
			all = append(all, put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}}))
		}
		return all
	}
	large := changes(4, 25_000)
	calls := map[string]func(key, group string) error{
		"Commit": func(key, group string) error {
			_, err := n.admin.Commit(n.as(key), &musterv1.CommitRequest{Group: group, Changes: large})
			return err
		},
		"CommitInParts": func(key, group string) error {
			stream, err := n.admin.CommitInParts(n.as(key))
			for i := 0; i < len(large) && err == nil; i++ { // no part is large by itself
				err = stream.Send(&musterv1.CommitInPartsRequest{Part: &musterv1.CommitRequest{Group: group, Changes: large[i : i+1]}})
				group = ""
			}
			if err == nil || errors.Is(err, io.EOF) {
				_, err = stream.CloseAndRecv()
			}
			return err
		},
		"TraceRequest": func(key, group string) error {
			_, err := musterv1.NewInspectServiceClient(n.conn).TraceRequest(n.as(key), &musterv1.TraceRequestRequest{Group: group, Changes: large})
			return err
		},
	}
	for method, call := range calls {
		for _, c := range []struct {
			group string
			code  codes.Code
			text  string
		}{
			{"small", codes.ResourceExhausted, "4194304 compiled bytes, and the request alone"},
			{"few", codes.ResourceExhausted, "2 objects, and the request alone"},
			{"hidden", codes.NotFound, `"hidden"`},
			{"missing", codes.NotFound, `"missing"`},
		} {
			if err := call("tenant", c.group); status.Code(err) != c.code || !strings.Contains(err.Error(), c.text) {
				t.Errorf("%s in %s: %v", method, c.group, err)
			}
		}
	}
	if err := calls["Commit"]("viewer", "small"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a viewer: %v", err)
	}

	w := newWeb(n)
	for target, body := range map[string]string{
		"POST /v1/groups/small/commit":                      `{"changes": [{"put": {"route": ` + route("r", 100_000) + `}}]}`,
		"PUT /apisix/admin/routes/r?gateway_group_id=small": route("r", 100_000),
		"PUT /groups/small/apisix/admin/routes/r":           route("r", 100_000),
	} {
		verb, path, _ := strings.Cut(target, " ")
		req, err := http.NewRequestWithContext(t.Context(), verb, w.base+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("X-API-KEY", "tenant")
		resp, err := w.client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(resp.Body)
		// JSON has a weight of its own, so the figure shows that the body was not decoded and sent on.
		if err := errors.Join(err, resp.Body.Close()); err != nil || !strings.Contains(string(text), "the request alone has at least 9600") {
			t.Errorf("%s: %d %s: %v", target, resp.StatusCode, text, err)
		}
	}

	// A large request that fits is decoded whole.
	if resp := n.commit("hidden", large...); len(resp.GetChanges()) != len(large) {
		t.Errorf("without a quota, %d changes were made", len(resp.GetChanges()))
	}
}
