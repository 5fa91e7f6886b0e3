package httpapi

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/slots"
)

// services accepts the key "key", and records the calls other than WhoAmI.
type services struct {
	grpc.ClientConnInterface
	calls []proto.Message
	md    metadata.MD
}

func (s *services) Invoke(ctx context.Context, method string, req, _ any, _ ...grpc.CallOption) error {
	if s.md, _ = metadata.FromOutgoingContext(ctx); !slices.Contains(s.md.Get("x-api-key"), "key") {
		return status.Error(codes.Unauthenticated, "no API key")
	}
	if method != musterv1.AccessService_WhoAmI_FullMethodName {
		s.calls = append(s.calls, req.(proto.Message))
	}
	return nil
}

func send(t *testing.T, request string, body io.Reader, header ...string) (*httptest.ResponseRecorder, *services) {
	t.Helper()
	verb, target, _ := strings.Cut(request, " ")
	r := httptest.NewRequestWithContext(t.Context(), verb, target, body)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w, s := httptest.NewRecorder(), &services{}
	New(s).ServeHTTP(w, r)
	return w, s
}

func TestHandler_DecodesRequests(t *testing.T) {
	for _, c := range []struct{ request, body, want string }{
		{"GET /v1/groups/a%2Fb%2525?stale=true", "", `{"group":"a/b%25","stale":true}`},
		{"GET /v1/groups/100%25", "", `{"group":"100%"}`},
		{"GET /v1/groups/a:b", "", `{"group":"a:b"}`},
		{"GET /v1/groups/g/resources/stream-routes/r", "", `{"group":"g","key":{"kind":"KIND_STREAM_ROUTE","id":"r"}}`},
		{"GET /v1/groups/g/resources/credential/jo%2Fk", "", `{"group":"g","key":{"kind":"KIND_CREDENTIAL","id":"jo/k"}}`},
		{"GET /v1/groups/g/resources/credential/jo/text", "", `{"group":"g","key":{"kind":"KIND_CREDENTIAL","id":"jo/text"}}`},
		{"GET /v1/groups/g/resources/credential/jo/k/text", "", `{"group":"g","key":{"kind":"KIND_CREDENTIAL","id":"jo/k"}}`},
		{"GET /v1/groups/g/resources/credential/jo%2Fk/text", "", `{"group":"g","key":{"kind":"KIND_CREDENTIAL","id":"jo/k"}}`},
		{"GET /v1/groups/g/resources?kinds=route&kinds=KIND_SSL&pageSize=5", "", `{"group":"g","kinds":["KIND_ROUTE","KIND_SSL"],"page_size":5}`},
		{"GET /v1/groups/g/resources", "", `{"group":"g","settings":true}`},
		{"GET /v1/groups/g/resources?settings=false", "", `{"group":"g"}`},
		{"GET /v1/data-planes?states=nacked&relay=", "", `{"states":["DATA_PLANE_STATE_NACKED"],"relay":""}`},
		{"GET /v1/audit?since=2026-01-31T12:00:00Z", "", `{"since":"2026-01-31T12:00:00Z"}`},
		{"POST /v1/groups?request_id=r", `{"name":"g"}`, `{"group":{"name":"g"},"request_id":"r"}`},
		{"POST /v1/groups/g/commit?dry_run=true", `{"group":"g","expected_revision":0}`, `{"group":"g","expected_revision":"0","dry_run":true,"lint":true}`},
		{"POST /v1/sign-in", `{ }`, `{}`},
		{"PATCH /v1/groups/g", `{"id":"g","imageTag":"v1","description":""}`, `{"group":{"id":"g","image_tag":"v1"},"update_mask":["description","image_tag"]}`},
		{"PATCH /v1/groups/g?update_mask=labels,name", `{}`, `{"group":{"id":"g"},"update_mask":["labels","name"]}`},
	} {
		w, s := send(t, c.request, strings.NewReader(c.body), "X-API-KEY", "key")
		if w.Code != http.StatusOK || len(s.calls) != 1 {
			t.Errorf("%s: %d %s", c.request, w.Code, w.Body)
		} else if got, _ := encode(s.calls[0]); string(got) != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.request, got, c.want)
		}
	}
}

func TestHandler_RefusesWhatItDoesNotUnderstand(t *testing.T) {
	const commit = "POST /v1/groups/g/commit"
	route := func(fields string) string {
		return `{"changes":[{"delete":{"id":"x"}},{"put":{"route":{"id":"r",` + fields + `}}}]}`
	}
	for _, c := range []struct {
		request, body string
		code          int
		want          string
	}{
		{commit, `{"dryrun":true}`, 400, `"field":"dryrun"`},
		{commit + "?dryrun=true", `{}`, 400, `"field":"dryrun"`},
		{commit + "?dry_run=yes", `{}`, 400, `is not true or false`},
		{commit + "?dry_run=false", `{"dry_run":true}`, 400, `dry_run: is given twice`},
		{commit + "?dry_run=true;x", `{}`, 400, `the query is malformed`},
		{commit + "?wait=true", `{}`, 400, `wait must be acked`},
		{commit + "?wait=acked&wait_timeout=301", `{}`, 400, `from 1 to 300`},
		{"POST /v1/groups?wait=acked", `{}`, 400, `wait: is not a known parameter`},
		{"GET /v1/summaries/watch?once=yes", ``, 400, `once: must be true or false`},
		{commit + "?changes.put=x", `{}`, 400, `"field":"changes.put"`},
		{commit, `{"group":"other"}`, 400, `group: is given twice`},
		{commit, `{"dry_run":true,"dry_run":false}`, 400, `duplicate field`},
		{commit, `{"changes":[`, 400, `not JSON`},
		{commit, `{} {}`, 400, `not JSON`},
		{commit, `[]`, 400, `must be a JSON object`},
		{commit, `null`, 400, `must be a JSON object`},
		{commit, `{"changes":{}}`, 400, `changes: must be an array`},
		{commit, `{"changes":[null]}`, 400, `changes[0]: must be an object`},
		{commit, `{"changes":[{"put":{},"delete":{}}]}`, 400, `"field":"changes[0]"`},
		{commit, route(`"plugin":{}`), 400, `"field":"changes[1].put.route.plugin"`},
		{commit, route(`"uris":["/a",7]`), 400, `changes[1].put.route.uris[1]: must be a valid string`},
		{commit, route(`"labels":{"a":1}`), 400, `"field":"changes[1].put.route.labels.a"`},
		{commit, route(`"plugins":{"cors":true}`), 400, `"field":"changes[1].put.route.plugins.cors"`},
		{commit, route(`"upstream":{"nodes":[{"port":1e12}]}`), 400, `"field":"changes[1].put.route.upstream.nodes[0].port"`},
		{commit, route(`"desc":"` + "\xff" + `"`), 400, `"field":"changes[1].put.route.desc"`},
		{commit, route(`"vars":` + strings.Repeat("[", MaxDepth) + strings.Repeat("]", MaxDepth)), 400, `nested more than 64`},
		{commit, route(`"desc":"` + strings.Repeat("x", MaxBody) + `"`), 413, `BODY_TOO_LARGE`},
		{"POST /v1/groups", `{"title":"g"}`, 400, `"field":"group.title"`},
		{"POST /v1/groups?group.name=g", `{}`, 400, `belongs in the body`},
		{"PATCH /v1/groups/g", `{}`, 400, `no field to change`},
		{"DELETE /v1/groups/g", `{"force":true}`, 400, `takes no body`},
		{"DELETE /v1/groups/g/data-planes/?all_offline=true", ``, 400, `id: is required`},
		{"GET /v1/groups/%ff", ``, 400, `not valid UTF-8`},
		{"GET /v1/groups/g/resources/rout/r", ``, 400, `one of KIND_SERVICE`},
		{"GET /v1/audit?since.seconds=1", ``, 400, `not a known parameter`},
		{"GET /v1/groups/g/wait?timeout=soon", ``, 400, `such as 30s`},
		{"PUT /v1/groups/g", `{}`, 405, `/openapi.yaml`},
		{"GET /v1/nothing", ``, 404, `/openapi.yaml`},
	} {
		w, s := send(t, c.request, strings.NewReader(c.body), "X-API-KEY", "key")
		if w.Code != c.code || !strings.Contains(w.Body.String(), c.want) || len(s.calls) > 0 {
			t.Errorf("%s %.80s: %d %s, %d calls; want %d %s", c.request, c.body, w.Code, w.Body, len(s.calls), c.code, c.want)
		}
		if c.code == 404 || c.code == 405 {
			continue
		}
		body := strings.NewReader(c.body)
		if w, _ := send(t, c.request, body); w.Code != http.StatusUnauthorized || body.Len() != len(c.body) {
			t.Errorf("%s without a key: %d, and %d bytes were read", c.request, w.Code, len(c.body)-body.Len())
		}
	}
}

func TestReadBody_Limits(t *testing.T) {
	read := func(body io.Reader) error {
		_, err := ReadBody(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", body))
		return err
	}
	unknownLength := io.MultiReader(strings.NewReader(strings.Repeat(" ", MaxBody+1)))
	if err := read(unknownLength); Status(err) != http.StatusRequestEntityTooLarge {
		t.Errorf("a body without a length: %v", err)
	}
	for _, body := range []string{
		strings.Repeat(" ", MaxBody),
		strings.Repeat("[", MaxDepth) + strings.Repeat("]", MaxDepth),
		`["\"` + strings.Repeat("[", 2*MaxDepth) + `"]`,
		"[" + strings.Repeat("{},", 2*MaxDepth) + "{}]",
	} {
		if err := read(strings.NewReader(body)); err != nil {
			t.Errorf("%.20s: %v", body, err)
		}
	}
}

func TestOutgoing_CarriesOnlyCredentialsAndTheAddress(t *testing.T) {
	_, s := send(t, "GET /v1/groups", nil, "X-API-KEY", "key", "Authorization", "Bearer é", AddressKey, "203.0.113.9:1",
		"Grpc-Metadata-"+AddressKey, "203.0.113.9:1", "X-Forwarded-For", "203.0.113.9", "Cookie", "a=b")
	if got, want := fmt.Sprint(map[string][]string(s.md)), `map[authorization:[Bearer ?] muster-client-address:[192.0.2.1:1234] x-api-key:[key]]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	w, s := send(t, "POST /v1/groups/g", nil, "X-API-KEY", "key", "X-HTTP-Method-Override", "DELETE", "Content-Type", "application/x-www-form-urlencoded")
	if w.Code != http.StatusMethodNotAllowed || len(s.calls) > 0 {
		t.Errorf("an overridden verb: %d, %v", w.Code, s.calls)
	}
}

func TestWarn_IsBounded(t *testing.T) {
	w := httptest.NewRecorder()
	Warn(w, slices.Repeat([]*musterv1.Warning{{Field: "f", Message: "a\r\n\"b\"", Hint: "h"}}, 1000))
	got := w.Header().Values("Warning")
	if got[0] != `299 muster "f: a\r\n\"b\"; h"` || got[len(got)-1] != fmt.Sprintf(`299 muster "%d more warnings are not listed"`, 1001-len(got)) ||
		len(strings.Join(got, "")) > maxWarningBytes {
		t.Errorf("%q", got)
	}
}

func TestGuard_EndsRequestsWithTheClientCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		expiry := time.Now().Add(time.Hour)
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{NotAfter: expiry.Add(time.Hour)}, {NotAfter: expiry}}}}
		served := 0
		h := Guard(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			served++
			<-r.Context().Done()
		}))
		h.ServeHTTP(httptest.NewRecorder(), r)
		if !time.Now().Equal(expiry) {
			t.Errorf("the request ended at %v, want %v", time.Now(), expiry)
		}
		time.Sleep(time.Second)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if served != 1 || w.Code != http.StatusUnauthorized || w.Header().Get("Connection") != "close" {
			t.Errorf("the next request: %d %v", w.Code, w.Header())
		}
	})
}

// named accepts every key as its own name.
type named struct{ grpc.ClientConnInterface }

func (named) Invoke(ctx context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	md, _ := metadata.FromOutgoingContext(ctx)
	reply.(*musterv1.WhoAmIResponse).Name = md.Get("x-api-key")[0]
	return nil
}

func TestGuard_BoundsTheLargeBodiesOfEachCaller(t *testing.T) {
	const calls = 3 * slots.PerOwner
	for length, want := range map[int64]int{slots.Large: calls, slots.Large + 1: slots.PerOwner, -1: slots.PerOwner} {
		synctest.Test(t, func(t *testing.T) {
			var admitted atomic.Int64
			release := make(chan struct{})
			h := Guard(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				first := Authenticate(named{}, r) // the second call must not take another slot
				if first == nil && Authenticate(named{}, r) == nil {
					admitted.Add(1)
					<-release
				}
			}))
			for i, key := range []string{"a", "b"} {
				for range calls {
					r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
					r.ContentLength = length
					r.Header.Set("X-API-KEY", key)
					go h.ServeHTTP(httptest.NewRecorder(), r)
				}
				synctest.Wait()
				if int(admitted.Load()) != (i+1)*want {
					t.Errorf("length %d: %d requests of %d callers run, want %d each", length, admitted.Load(), i+1, want)
				}
			}
			close(release)
			synctest.Wait()
			if admitted.Load() != 2*calls {
				t.Errorf("length %d: only %d requests ran", length, admitted.Load())
			}
		})
	}
}

// oneConn is a listener with one connection.
type oneConn struct {
	net.Listener
	conn net.Conn
}

func (l *oneConn) Close() error { return nil }

func (l *oneConn) Accept() (net.Conn, error) {
	conn := l.conn
	l.conn = nil
	if conn == nil {
		return nil, net.ErrClosed
	}
	return conn, nil
}

func TestGuard_DisconnectsOnlyStalledClients(t *testing.T) {
	for _, c := range []struct {
		name, request string
		reads         bool
		want          time.Duration
	}{
		{"a stalled body", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{", true, bodyTimeout},
		{"a response that is not read", "GET / HTTP/1.1\r\nHost: a\r\n\r\n", false, writeTimeout},
		{"a long response", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}", true, 3 * time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			client, server := net.Pipe()
			defer client.Close()
			began, ended := time.Now(), make(chan struct{})
			srv := &http.Server{ReadHeaderTimeout: time.Second, Handler: Guard(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				defer close(ended)
				if _, err := ReadBody(w, r); err != nil {
					return
				}
				for range 3 {
					_, _ = w.Write([]byte("line"))
					if http.NewResponseController(w).Flush() != nil || r.Context().Err() != nil {
						return
					}
					time.Sleep(time.Hour)
				}
			}))}
			_ = srv.Serve(&oneConn{conn: server})
			if _, err := io.WriteString(client, c.request); err != nil {
				t.Fatal(err)
			}
			if c.reads {
				go func() { _, _ = io.Copy(io.Discard, client) }()
			}
			<-ended
			if time.Since(began) != c.want {
				t.Errorf("%s ended after %v, want %v", c.name, time.Since(began), c.want)
			}
			_ = client.Close()
			time.Sleep(time.Minute) // net/http lingers before it closes
		})
	}
}
