package apisixapi_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/legacy"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testseed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/apisixapi"
)

func TestMain(m *testing.M) {
	testseed.SetRapid()
	goleak.VerifyTestMain(testmode.Tune(m))
}

// testServer is a real server with the groups default and edge, and the keys admin and viewer.
type testServer struct {
	*server.Server
	t      *testing.T
	client *http.Client
	conn   grpc.ClientConnInterface
	admin  musterv1.AdminServiceClient
	access musterv1.AccessServiceClient
}

func start(t *testing.T) *testServer {
	t.Helper()
	ca := httptest.NewTLSServer(http.NotFoundHandler()) // nothing is ordered without a data plane
	t.Cleanup(ca.Close)
	secrets := filepath.Join(t.TempDir(), "secrets.yaml")
	must(t, os.WriteFile(secrets, []byte("managers: [{name: acme/le, groups: [edge], acme: {url: '"+ca.URL+"', accept_terms: true, names: ['*']}}]"), 0o600))
	srv, err := server.New(server.Config{
		SecretsFile: secrets,
		ServerID:    "one", DataDir: t.TempDir(), Bootstrap: true, Insecure: true, AdminAddr: "127.0.0.1:0", XDSAddr: "127.0.0.1:0",
		Keys:   auth.NewKeys(auth.NewKey("ann", auth.RoleAdmin, "admin"), auth.NewKey("vic", auth.RoleViewer, "viewer")),
		Logger: slog.New(slog.DiscardHandler), ShutdownGrace: 20 * time.Second,
		HeartbeatTimeout: 2 * time.Second, LeaderLease: 2 * time.Second, // a busy machine must cause no election
	})
	must(t, err)
	conn, err := grpc.NewClient(srv.AdminAddr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	s := &testServer{srv, t, &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}}, conn, musterv1.NewAdminServiceClient(conn), musterv1.NewAccessServiceClient(conn)}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	t.Cleanup(func() {
		s.client.CloseIdleConnections()
		closed := conn.Close()
		cancel()
		must(t, errors.Join(closed, <-done))
	})
	s.until(func() bool { return srv.Ready() == nil })
	for _, name := range []string{"default", "edge"} {
		_, err := s.admin.CreateGroup(s.asAdmin(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Name: name}})
		must(t, err)
	}
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *testServer) until(done func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatal("timed out")
		}
	}
}

func (s *testServer) asAdmin() context.Context {
	return metadata.AppendToOutgoingContext(s.t.Context(), "x-api-key", "admin")
}

func (s *testServer) commit(req *musterv1.CommitRequest) {
	s.t.Helper()
	_, err := s.admin.Commit(s.asAdmin(), req)
	must(s.t, err)
}

type response struct {
	request *http.Request
	status  int
	header  http.Header
	body    []byte
}

// do sends a request, as admin unless the header has a key. It may be called concurrently.
func (s *testServer) do(method, url, body string, header http.Header) response {
	req, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.AdminAddr().String()+url, strings.NewReader(body))
	if err != nil {
		return response{body: []byte(err.Error())}
	}
	req.Header = http.Header{"Authorization": {"Bearer admin"}, "User-Agent": {"test"}, "Content-Type": {"application/json"}}
	maps.Copy(req.Header, header)
	resp, err := s.client.Do(req)
	if err != nil {
		return response{request: req, body: []byte(err.Error())}
	}
	defer func() { _ = resp.Body.Close() }()
	data, _ := io.ReadAll(resp.Body) // a partial body matches nothing
	return response{req, resp.StatusCode, resp.Header, data}
}

// want is do for a request that must get a status.
func (s *testServer) want(status int, method, url, body string) response {
	s.t.Helper()
	got := s.do(method, url, body, nil)
	if got.status != status {
		s.t.Errorf("%s %s: got %d %s, want %d", method, url, got.status, got.body, status)
	}
	return got
}

// at returns the value at a JSON pointer, or nil.
func (r response) at(pointer string) any {
	var value any
	_ = json.Unmarshal(r.body, &value)
	for _, name := range strings.Split(pointer, "/")[1:] {
		list, _ := value.([]any)
		fields, _ := value.(map[string]any)
		if i, err := strconv.Atoi(name); err == nil && i < len(list) {
			value = list[i]
		} else {
			value = fields[name]
		}
	}
	return value
}

var document = sync.OnceValues(func() (routers.Router, error) {
	doc, err := openapi3.NewLoader().LoadFromData(apisixapi.OpenAPI())
	if err != nil {
		return nil, err
	}
	return legacy.NewRouter(doc) // validates it
})

// checkAgainstDocument validates a response, and the request if it succeeded.
func (s *testServer) checkAgainstDocument(got response) {
	router, err := document()
	must(s.t, err)
	req := got.request.Clone(s.t.Context())
	route, params, err := router.FindRoute(req)
	if err != nil {
		// OpenAPI cannot describe a path parameter with slashes.
		if got.status < 400 && !strings.HasSuffix(req.URL.Path, "/upstream/nodes") && !strings.HasSuffix(req.URL.Path, "/tls/ca") && !strings.HasPrefix(req.URL.Path, "//") {
			s.t.Errorf("%s %s is not in the document: %v", req.Method, req.URL, err)
		}
		return
	}
	input := &openapi3filter.RequestValidationInput{Request: req, PathParams: params, Route: route}
	if got.status < 400 {
		req.Body, _ = req.GetBody()
		err = openapi3filter.ValidateRequest(s.t.Context(), input)
	}
	if err = errors.Join(err, openapi3filter.ValidateResponse(s.t.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: input, Status: got.status, Header: got.header, Body: io.NopCloser(bytes.NewReader(got.body)),
	})); err != nil {
		s.t.Errorf("%s %s: %v", req.Method, req.URL, err)
	}
}

// certificate returns a self-signed CA certificate for a.example and its key, in PEM.
func certificate(t *testing.T) (cert, key string) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		DNSNames: []string{"a.example"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true,
	}
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	must(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
}
