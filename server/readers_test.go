package server

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/slots"
)

// padded returns a request whose body is large, and has the same meaning if tail is empty.
func padded(e exchange, tail string) exchange {
	e.body += strings.Repeat(" ", slots.Large) + tail
	return e
}

func TestReaders_AreRefusedBeforeABodyIsDecoded(t *testing.T) {
	t.Parallel()
	w := tenantServer(t)
	for _, op := range w.operations() {
		if !op.hasBody {
			continue
		}
		e, _ := op.in("shop")
		if strings.HasSuffix(op.template, "/validate") {
			e.body = `{"routes": [{"uri": "/y", "service_id": "x"}], "consumers": [{"username": "y"}]}`
		}
		for _, key := range []string{"viewer", "viewer-of-shop"} {
			wantCode, _, want := w.do(key, e)
			if !w.allowed(key, op) && wantCode != http.StatusForbidden { // the APISIX API has no such object to patch
				continue
			}
			if code, _, got := w.do(key, padded(e, "")); code != wantCode || (code == http.StatusForbidden && got != want) {
				t.Errorf("%s: %s: a large body got %d %s, and a small one %d %s", key, e, code, got, wantCode, want)
			}
			// Decoding would find the syntax error.
			if code, _, got := w.do(key, padded(e, "]")); wantCode == http.StatusForbidden && code != wantCode {
				t.Errorf("%s: %s: a malformed body got %d %s", key, e, code, got)
			}
		}
	}
}

func TestReaders_WritersKeepTheirLargeBodies(t *testing.T) {
	t.Parallel()
	w := tenantServer(t)
	w.key("consumers", &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"shop"}, Rules: []*musterv1.Rule{{Verb: "write", Kind: "consumer"}}})
	for _, key := range []string{"editor", "editor-of-shop", "consumers"} {
		for request, body := range map[string]string{
			"POST /v1/groups/shop/commit":             `{"changes": [{"put": {"consumer": {"username": "x", "desc": "v1 %s"}}}]}`,
			"PUT /groups/shop/apisix/admin/consumers": `{"username": "x", "desc": "apisix %s"}`,
		} {
			before, _ := w.srv.State().Group("shop")
			code, _, text := w.do(key, padded(w.parse(request, fmt.Sprintf(body, key)), ""))
			if after, _ := w.srv.State().Group("shop"); code != http.StatusOK || after.Revision() != before.Revision()+1 {
				t.Errorf("%s: %s: %d %s, from r%d to r%d", key, request, code, text, before.Revision(), after.Revision())
			}
		}
	}
	if code, _, text := w.do("editor-of-shop", padded(w.parse("POST /v1/groups/default/commit", "{}"), "]")); code != http.StatusNotFound {
		t.Errorf("an editor of another group: %d %s", code, text)
	}
}

func TestReaders_AreRefusedBeforeAMessageIsDecoded(t *testing.T) {
	t.Parallel()
	w := tenantServer(t)
	changes := []*musterv1.Change{del(musterv1.Kind_KIND_ROUTE, "x"), {}}
	// Decoding would fail at the second change.
	changes[1].ProtoReflect().SetUnknown(append(protowire.AppendBytes(protowire.AppendTag(nil, 999, protowire.BytesType), make([]byte, slots.Large)), 0xff))
	for method, call := range map[string]func(key, group string) error{
		"Commit": func(key, group string) error {
			_, err := w.admin.Commit(w.as(key), &musterv1.CommitRequest{Group: group, Changes: changes, DryRun: true})
			return err
		},
		"CommitInParts": func(key, group string) error {
			stream, err := w.admin.CommitInParts(w.as(key))
			if err == nil {
				_ = stream.Send(&musterv1.CommitInPartsRequest{Part: &musterv1.CommitRequest{Group: group, Changes: changes}}) // CloseAndRecv has the error
				_, err = stream.CloseAndRecv()
			}
			return err
		},
		"TraceRequest": func(key, group string) error {
			_, err := musterv1.NewInspectServiceClient(w.conn).TraceRequest(w.as(key), &musterv1.TraceRequestRequest{Group: group, Changes: changes})
			return err
		},
	} {
		for _, c := range []struct {
			key, group string
			code       codes.Code
			text       string
		}{
			{"viewer", "shop", codes.PermissionDenied, "may not delete routes"},
			{"secrets-reader-of-shop", "shop", codes.PermissionDenied, "may not delete routes"},
			{"editor-of-shop", "default", codes.NotFound, `"default"`},
			{"editor-of-shop", "shop", codes.Internal, "unmarshalling"},
		} {
			if err := call(c.key, c.group); status.Code(err) != c.code || !strings.Contains(err.Error(), c.text) {
				t.Errorf("%s by %s in %s: %v", method, c.key, c.group, err)
			}
		}
	}

	w.do("viewer-of-shop", padded(w.parse("POST /v1/groups/shop/commit", `{"changes": [{"put": {"consumer": {"username": "x"}}}]}`), ""))
	for author, detail := range map[string]string{"viewer": "may not delete routes", "viewer-of-shop": "may not write consumers"} {
		testwait.Until(t, "the audit record of "+author, func() bool {
			resp, _ := musterv1.NewAccessServiceClient(w.conn).ListAuditRecords(w.ctx(), &musterv1.ListAuditRecordsRequest{})
			return slices.ContainsFunc(resp.GetRecords(), func(r *musterv1.AuditRecord) bool {
				return r.GetAuthor() == author && r.GetAction() == "commit" && r.GetResult() == "refused" && r.GetGroup() == "shop" &&
					strings.HasPrefix(r.GetAddress(), "127.0.0.1") && strings.Contains(r.GetDetail(), detail)
			})
		})
	}
}

func TestReaders_MaySendOnlySoManyValues(t *testing.T) {
	t.Parallel()
	w := tenantServer(t)
	for _, c := range []struct {
		key      string
		problems int
		code     codes.Code
		status   int
	}{
		{"viewer-of-shop", 150_000, codes.OK, http.StatusOK},
		{"viewer-of-shop", 250_000, codes.ResourceExhausted, http.StatusTooManyRequests},
		{"editor-of-shop", 250_000, codes.OK, http.StatusOK},
	} {
		req := &musterv1.CheckTextRequest{Group: "shop", Reported: slices.Repeat([]*musterv1.TextProblem{{}}, c.problems)}
		if _, err := musterv1.NewConsoleServiceClient(w.conn).CheckText(w.as(c.key), req); status.Code(err) != c.code || proto.Size(req) <= slots.Large {
			t.Errorf("%s with %d problems: %v", c.key, c.problems, err)
		}
		e := w.parse("POST /v1/groups/shop/check-text", "{}")
		e.body = `{"reported": [{}` + strings.Repeat(",{}", c.problems) + `]}`
		if code, _, text := w.do(c.key, e); code != c.status {
			t.Errorf("%s with %d problems: %d %.200s", c.key, c.problems, code, text)
		}
	}
	for values, want := range map[int]int{90_000: http.StatusOK, 110_000: http.StatusTooManyRequests} {
		e := w.parse("POST /v1/groups/shop/describe-changes", "{}")
		e.body = `{"changes": [{"after": {"route": {"id": "r", "plugins": {"p": {"a": [` + strings.Repeat("10,", values) + `1]}}}}}]}`
		if code, _, text := w.do("viewer", e); code != want {
			t.Errorf("a diff with %d values: %d %.200s", values, code, text)
		}
	}
	for text, want := range map[string]codes.Code{
		"routes:\n" + strings.Repeat("- {id: a, uri: /a, service_id: x}\n", 10_000): codes.OK,
		"routes: [" + strings.Repeat("1,", 250_000) + "1]":                          codes.ResourceExhausted,
	} {
		_, err := musterv1.NewConsoleServiceClient(w.conn).CheckText(w.as("viewer"), &musterv1.CheckTextRequest{Group: "shop", Text: text})
		if status.Code(err) != want {
			t.Errorf("%.40q: %v", text, err)
		}
	}
}
