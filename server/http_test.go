package server

import (
	"bufio"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/httpapi"
)

// web calls the HTTP APIs of a server, and validates each response against its OpenAPI document.
type web struct {
	*node
	base   string
	client *http.Client
	doc    *openapi3.T
	pair   string // the JSON members of a certificate and its key, for tenantServer
}

func newWeb(n *node) *web {
	n.t.Helper()
	w := &web{node: n, base: "http://" + n.srv.AdminAddr().String(), client: &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // the test's own certificate
	}}}
	if n.srv.adminTLS != nil {
		w.base = "https://" + n.srv.AdminAddr().String()
	}
	n.t.Cleanup(w.client.CloseIdleConnections)
	text, err := io.ReadAll(get(n.t, w.client, w.base+"/openapi.yaml").Body) //nolint:bodyclose // get closes it
	if err == nil {
		w.doc, err = openapi3.NewLoader().LoadFromData(text)
	}
	if err == nil {
		err = w.doc.Validate(n.t.Context())
	}
	if err != nil {
		n.t.Fatal(err)
	}
	return w
}

// exchange is a request for an operation of the document.
type exchange struct {
	verb, template string
	path           map[string]string
	query          url.Values
	body, accept   string
}

func (e exchange) target() string {
	target := e.template
	for name, value := range e.path {
		target = strings.ReplaceAll(target, "{"+name+"}", url.PathEscape(value))
	}
	return target + "?" + e.query.Encode()
}

func (e exchange) String() string { return e.verb + " " + e.target() + " " + e.body }

func (w *web) input(key string, e exchange) *openapi3filter.RequestValidationInput {
	req, err := http.NewRequestWithContext(w.t.Context(), e.verb, w.base+e.target(), strings.NewReader(e.body))
	if err != nil {
		w.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	if e.accept != "" {
		req.Header.Set("Accept", e.accept)
	}
	if key != "" {
		req.Header.Set("Authorization", "Bearer "+key)
	}
	item := w.doc.Paths.Value(e.template)
	return &openapi3filter.RequestValidationInput{
		Request: req, PathParams: e.path,
		Route:   &routers.Route{Spec: w.doc, Path: e.template, PathItem: item, Method: e.verb, Operation: item.GetOperation(e.verb)},
		Options: &openapi3filter.Options{AuthenticationFunc: openapi3filter.NoopAuthenticationFunc, IncludeResponseStatus: true, SkipSettingDefaults: true},
	}
}

// do returns the response with its body, or with the first line of a stream.
func (w *web) do(key string, e exchange) (code int, header http.Header, body string) {
	w.t.Helper()
	in := w.input(key, e)
	resp, err := w.client.Do(in.Request)
	if err != nil {
		w.t.Fatal(err)
	}
	defer resp.Body.Close()
	var text []byte
	const stream = "application/x-ndjson"
	if resp.Header.Get("Content-Type") != stream {
		if text, err = io.ReadAll(resp.Body); err == nil {
			out := &openapi3filter.ResponseValidationInput{RequestValidationInput: in, Status: resp.StatusCode, Header: resp.Header, Options: in.Options}
			err = openapi3filter.ValidateResponse(w.t.Context(), out.SetBodyBytes(text))
		}
	} else if text, err = bufio.NewReader(resp.Body).ReadBytes('\n'); err == nil {
		var line any
		if line, err = openapi3filter.JSONBodyDecoder(strings.NewReader(string(text)), nil, nil, nil); err == nil {
			err = in.Route.Operation.Responses.Status(resp.StatusCode).Value.Content[stream].Schema.Value.VisitJSON(line)
		}
	}
	if err != nil {
		w.t.Fatalf("%s: %d %s: %v", e, resp.StatusCode, text, err)
	}
	return resp.StatusCode, resp.Header, string(text)
}

// parse returns the exchange for a request such as `GET /v1/groups/shop?stale=true`, and validates it.
func (w *web) parse(request, body string) exchange {
	w.t.Helper()
	verb, target, _ := strings.Cut(request, " ")
	path, rawQuery, _ := strings.Cut(target, "?")
	e := exchange{verb: verb, body: body}
	e.query, _ = url.ParseQuery(rawQuery)
	for _, e.template = range w.doc.Paths.InMatchingOrder() {
		e.path = map[string]string{}
		if slices.EqualFunc(strings.Split(e.template, "/"), strings.Split(path, "/"), func(pattern, segment string) bool {
			if strings.HasPrefix(pattern, "{") {
				e.path[strings.Trim(pattern, "{}")], _ = url.PathUnescape(segment)
				return true
			}
			return pattern == segment
		}) {
			break
		}
	}
	if err := openapi3filter.ValidateRequest(w.t.Context(), w.input("", e)); err != nil {
		w.t.Fatalf("%s: %v", request, err)
	}
	return e
}

// key creates a key whose secret is its name.
func (n *node) key(name string, grant *musterv1.Grant) {
	n.t.Helper()
	hash := sha256.Sum256([]byte(name))
	if _, err := musterv1.NewAccessServiceClient(n.conn).CreateApiKey(n.ctx(), &musterv1.CreateApiKeyRequest{
		Key: &musterv1.ApiKey{Name: name, Sha256: hash[:], Grant: grant},
	}); err != nil {
		n.t.Fatal(err)
	}
}

func TestHTTP_ServesTheAPIOverTLS(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cert, key, _ := newAuthority(t).files()
	cfg.AdminTLS = auth.TLSFiles{CertFile: cert, KeyFile: key}
	w := newWeb(start(t, cfg))
	hash := sha256.Sum256([]byte("ci-key"))
	route := func(id string) string {
		return `{"changes": [{"put": {"route": {"id": "` + id + `", "uris": ["/a"], "upstream": {"nodes": [{"host": "127.0.0.1", "port": 1}]}}}}]}`
	}
	for _, c := range []struct {
		key, request, body string
		code               int
		want               string // in the body or a header
	}{
		{"", "GET /v1/groups", "", 401, `Bearer realm="muster"`},
		{"wröng", "GET /v1/groups", "", 401, "not valid"},
		{testKey, "POST /v1/groups", `{"id": "shop", "name": "The shop", "labels": {"team": "a"}}`, 200, `"id":"shop"`},
		{testKey, "POST /v1/groups", `{"id": "shop"}`, 409, "ALREADY_EXISTS"},
		{testKey, "PATCH /v1/groups/The%20shop", `{"description": "d"}`, 200, `"description":"d","labels":{"team":"a"}`},
		{testKey, "POST /v1/api-keys", `{"name": "ci", "sha256": "` + base64.StdEncoding.EncodeToString(hash[:]) + `", "grant": {"role": "ROLE_EDITOR", "groups": ["shop"]}}`, 200, "{}"},
		{"ci-key", "GET /v1/whoami", "", 200, `"name":"ci"`},
		{"ci-key", "POST /v1/groups/shop/commit", route("a"), 200, `"revision":"1"`},
		{"ci-key", "POST /v1/groups/shop/commit", route("b"), 200, `299 muster "changes[0].put.route.uris[0]: route/b matches the same requests as route/a`},
		{"ci-key", "POST /v1/groups/shop/commit", `{"changes": [{"put": {"route": {"id": "c", "uris": ["c"]}}}]}`, 400, `"field":"changes[0].put.route.uris[0]"`},
		{"ci-key", "POST /v1/groups/shop/rollback", `{"to_revision": "1", "expected_revision": "1"}`, 409, "REVISION_CONFLICT"},
		{"ci-key", "POST /v1/groups/shop/commit", `{"changes": [{"put": {"consumer": {"username": "jo"}}},
			{"put": {"credential": {"consumer": "jo", "id": "k", "plugins": {"key-auth": {"key": "jos-long-secret-key"}}}}}]}`, 200, `"revision":"3"`},
		{"ci-key", "GET /v1/groups/shop/resources/credential/jo%2Fk", "", 200, `"key":"***"`},
		{"ci-key", "GET /v1/groups/shop/resources/credential/jo%2Fk?reveal_secrets=true", "", 200, "jos-long-secret-key"},
		{"ci-key", "GET /v1/groups/shop/resources?kinds=route&counts=true&page_size=1", "", 200, `"counts":{"consumer":1,"credential":1,"route":2}`},
		{"ci-key", "GET /v1/groups/shop/revisions?limit=1", "", 200, `"author":"ci"`},
		{"ci-key", "GET /v1/groups/shop/diff?from=1&to=2", "", 200, "CHANGE_RESULT_CREATED"},
		{"ci-key", "GET /v1/groups/shop/wait?min_data_planes=0", "", 200, `"done":true`},
		{"ci-key", "GET /v1/summaries", "", 200, `"changed_objects":2`},
		{"ci-key", "GET /v1/groups/pay/wait", "", 404, "GROUP_NOT_FOUND"},
		{"ci-key", "PATCH /v1/groups/shop/quota", `{"objects": "9"}`, 403, "ROLE_NEEDED"},
		{testKey, "PATCH /v1/groups/shop/quota", `{"objects": "4"}`, 200, "{}"},
		{"ci-key", "POST /v1/groups/shop/commit", route("d"), 429, "QUOTA_EXCEEDED"},
		{"ci-key", "DELETE /v1/groups/shop", "", 409, "GROUP_NOT_EMPTY"},
		{"ci-key", "DELETE /v1/groups/shop?force=true", "", 200, "no-store"},
	} {
		code, header, body := w.do(c.key, w.parse(c.request, c.body))
		var seen strings.Builder
		_ = header.Write(&seen)
		if code != c.code || !strings.Contains(seen.String()+body, c.want) {
			t.Fatalf("%s: %d\n%s%s\nwant %d %s", c.request, code, &seen, body, c.code, c.want)
		}
	}
}

func TestHTTP_AuditHasTheAddressOfTheConnection(t *testing.T) {
	t.Parallel()
	const forged = "203.0.113.9:1"
	cfg := testConfig(t)
	cfg.Keys = auth.NewKeys(auth.NewKey("ann", auth.RoleAdmin, testKey), auth.NewKey("web", auth.RoleViewer, "web"), auth.NewKey("watcher", auth.RoleViewer, "watcher"))
	w := newWeb(start(t, cfg))
	for _, c := range [][2]string{{"web", "/v1/groups"}, {"watcher", "/v1/groups/g/wait"}, {"wrong", "/v1/groups"}} {
		get(t, w.client, w.base+c[1], "X-API-KEY", c[0], httpapi.AddressKey, forged, "X-Forwarded-For", forged) //nolint:bodyclose // get closes it
	}
	var got []string
	testwait.Until(t, "the audit has four sign-ins", func() bool {
		resp, err := musterv1.NewAccessServiceClient(w.conn).ListAuditRecords(
			metadata.AppendToOutgoingContext(w.ctx(), httpapi.AddressKey, forged), &musterv1.ListAuditRecordsRequest{Actions: []string{auth.ActionSignIn}})
		got = nil
		for _, r := range resp.GetRecords() {
			got = append(got, r.GetAuthor()+"@"+r.GetAddress())
		}
		return err == nil && len(got) >= 4
	})
	slices.Sort(got)
	if strings.Join(got, " ") != "@127.0.0.1 ann@127.0.0.1 watcher@127.0.0.1 web@127.0.0.1" {
		t.Error(got)
	}
}

func TestHTTP_WatchesEndWithTheirKeyAndTheServer(t *testing.T) {
	t.Parallel()
	w := newWeb(start(t, testConfig(t)))
	w.key("viewer", &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, AllGroups: true})
	watch := func(key string) *bufio.Reader {
		lines := bufio.NewReader(get(t, w.client, w.base+"/v1/summaries/watch", "X-API-KEY", key).Body) //nolint:bodyclose // get closes it
		if line, err := lines.ReadString('\n'); !strings.HasPrefix(line, `{"result":{"initial":true`) {
			t.Fatalf("%s, %v", line, err)
		}
		return lines
	}
	// More streams than one gRPC connection may have leave room for other requests.
	revoked := watch("viewer")
	var lines *bufio.Reader
	for range maxAdminStreams {
		lines = watch(testKey)
	}
	if code, _, body := w.do(testKey, w.parse("DELETE /v1/api-keys/viewer", "")); code != http.StatusOK {
		t.Fatal(code, body)
	}
	w.group("later")
	if rest, err := io.ReadAll(revoked); err != nil || strings.Contains(string(rest), "later") || !strings.Contains(string(rest), `{"error":{"code":16,`) {
		t.Errorf("after the revocation: %s, %v", rest, err)
	}
	for line := ""; !strings.Contains(line, `"id":"later"`); {
		var err error
		if line, err = lines.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.stop(); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(lines); err != nil || !strings.Contains(string(rest), `{"error":{"code":14,`) {
		t.Errorf("after the shutdown: %s, %v", rest, err)
	}
}

func TestHTTP_OddPathsDeleteNothingElse(t *testing.T) {
	t.Parallel()
	w := newWeb(start(t, testConfig(t)))
	w.group("data-planes")
	for _, c := range []struct {
		group, id string
		want      int
	}{{"data-planes", "..", http.StatusNotFound}, {"", "..", http.StatusBadRequest}, {"", "", http.StatusBadRequest}} {
		e := exchange{verb: http.MethodDelete, template: "/v1/groups/{group}/data-planes/{id}", path: map[string]string{"group": c.group, "id": c.id}}
		code, _, body := w.do(testKey, e) // follows redirects
		if _, found := w.srv.State().Group("data-planes"); !found || code != c.want {
			t.Fatalf("%s: %d %s; the group exists: %t", e, code, body, found)
		}
	}
}

func TestHTTP_ReadsAndWritesMessagesOfUnknownTypes(t *testing.T) {
	t.Parallel()
	w := newWeb(start(t, testConfig(t)))
	w.group("g")
	const cluster, custom = "type.googleapis.com/envoy.config.cluster.v3.Cluster", "type.googleapis.com/acme.Custom"
	for id, message := range map[string]*anypb.Any{
		"known":  {TypeUrl: cluster, Value: []byte("\n\x01a")},
		"newer":  {TypeUrl: cluster, Value: []byte("\n\x01b\xf8\x7f\x01")}, // with the field 2047
		"custom": {TypeUrl: custom, Value: []byte("\n\x01c")},
	} {
		w.commit("g", put(&musterv1.Resource{Kind: &musterv1.Resource_XdsResource{XdsResource: &musterv1.XdsResource{Id: id, Resource: message}}}))
	}
	for request, want := range map[string][]string{
		"GET /v1/groups/g/resources":                     {cluster + `","name":"a"}`, cluster + `","@bytes":"***"}`, custom + `","@bytes":"***"}`},
		"GET /v1/groups/g/resources?reveal_secrets=true": {cluster + `","name":"a"}`, cluster + `","@bytes":"CgFi+H8B"}`, custom + `","@bytes":"CgFj"}`},
		"GET /v1/groups/g/resources/xds_resource/custom": {custom + `","@bytes":"***"}`},
		"GET /v1/groups/g/diff":                          {custom + `","@bytes":"***"}`},
	} {
		code, _, body := w.do(testKey, w.parse(request, ""))
		if code != http.StatusOK || slices.ContainsFunc(want, func(s string) bool { return !strings.Contains(body, s) }) {
			t.Errorf("%s: %d %s", request, code, body)
		}
	}

	const commit = "POST /v1/groups/g/commit"
	changes := func(id, message string) string {
		return `{"changes":[{"put":{"xds_resource":{"id":"` + id + `","resource":` + message + `}}}]}`
	}
	for _, c := range []struct {
		request, body string
		code          int
		want          string
	}{
		{commit, changes("custom", `{"@type":"`+custom+`","@bytes":"***"}`), 200, "UNCHANGED"},
		{commit, changes("newer", `{ "@bytes": "CgFi+H8B", "@type": "`+cluster+`" }`), 200, "UNCHANGED"},
		{commit, changes("custom", `{"@type":"`+custom+`","@bytes":"CgFk"}`), 200, "UPDATED"},
		{"GET /v1/groups/g/resources/xds_resource/custom?reveal_secrets=true", "", 200, `"@bytes":"CgFk"`},
		{"POST /v1/groups/g/describe-changes", `{"changes":[{"after":{"xds_resource":{"id":"custom","resource":{"@type":"` + custom + `","@bytes":"***"}}}}]}`, 200, "acme.Custom"},
		{commit, changes("custom", `{"@type":"`+custom+`","@bytes":"?"}`), 400, "changes[0].put.xds_resource.resource"},
		{commit, changes("known", `{"@type":"`+cluster+`","name":"a","transport_socket":{"typed_config":{"@type":"`+custom+`","@bytes":"CgFk"}}}`), 400, "changes[0].put.xds_resource.resource"},
		{commit, changes("known", `{"@type":"`+cluster+`","typed_extension_protocol_options":{"@type":"`+custom+`","@bytes":"CgFk"}}`), 400, "@bytes"},
	} {
		if code, _, body := w.do(testKey, w.parse(c.request, c.body)); code != c.code || !strings.Contains(body, c.want) {
			t.Errorf("%s %s: %d %s; want %d %s", c.request, c.body, code, body, c.code, c.want)
		}
	}
}

func TestHTTP_FollowersWriteAndWatchesOutliveTheLeader(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	w := newWeb(c.followers()[0])
	lines := bufio.NewScanner(get(t, w.client, w.base+"/v1/summaries/watch", "X-API-KEY", testKey).Body) //nolint:bodyclose // get closes it
	write := func(request, body string) {
		t.Helper()
		if code, _, body := w.do(testKey, w.parse(request, body)); code >= 300 {
			t.Fatalf("%s: %d %s", request, code, body)
		}
	}
	write("POST /v1/groups", `{"id": "default"}`)
	write("PUT /apisix/admin/consumers/a", `{"username": "a"}`)
	write("POST /v1/cluster/transfer-leader", `{"id": "`+c.followers()[1].srv.cfg.ServerID+`"}`)
	write("POST /v1/groups/default/commit", `{"message": "second leader", "changes": [{"put": {"consumer": {"username": "b"}}}]}`)
	for !strings.Contains(lines.Text(), "second leader") {
		if !lines.Scan() {
			t.Fatalf("the watch ended: %v", lines.Err())
		}
	}
	if !strings.Contains(lines.Text(), `"author":"ann"`) {
		t.Error(lines.Text())
	}
}

func TestHTTP_NeedsTheClientCertificateAndAKey(t *testing.T) {
	t.Parallel()
	cfg, ca := testConfig(t), newAuthority(t)
	cfg.AdminTLS.CertFile, cfg.AdminTLS.KeyFile, cfg.AdminTLS.ClientCAFile = ca.files()
	base := "https://" + start(t, cfg).srv.AdminAddr().String()
	for _, c := range []struct {
		issuer *authority
		key    string
		want   int // 0 if the handshake fails
	}{{nil, testKey, 0}, {newAuthority(t), testKey, 0}, {ca, "", http.StatusUnauthorized}, {ca, testKey, http.StatusOK}} {
		config := &tls.Config{InsecureSkipVerify: true} //nolint:gosec // the test's own certificate
		if c.issuer != nil {
			pair, _ := tls.X509KeyPair(c.issuer.issue())
			config.Certificates = []tls.Certificate{pair}
		}
		for _, path := range []string{"/v1/groups", "/api/version"} {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, base+path, nil)
			req.Header.Set("X-API-KEY", c.key)
			code := 0
			resp, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(req)
			if err == nil {
				code = resp.StatusCode
				_ = resp.Body.Close()
			}
			if code != c.want {
				t.Errorf("%s with the key %q: %d, %v; want %d", path, c.key, code, err, c.want)
			}
		}
	}
}
