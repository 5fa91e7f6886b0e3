package manual

import (
	"bufio"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/echo"
)

const (
	kongPage   = "docs/moving/from-kong.md"
	modelsPage = "docs/traffic/models.md"
)

// exchange is a request, and what its client and its upstream must see. An empty value in a map means that the header is absent.
type exchange struct {
	path     string
	args     string // of curl
	status   int
	upstream string // the stand-in's name and the path that it gets; empty if that is not checked
	received map[string]string
	returned map[string]string
}

// dataPlanes returns the ports of the gateway of muster dev, and of an Envoy that it starts if one is installed.
func dataPlanes(s *shell) []string {
	s.t.Helper()
	if !s.hasEnvoy {
		return []string{"9080"}
	}
	s.must("muster agent --servers 127.0.0.1:7943 --xds-addr 127.0.0.1:7953 --data-dir agent --node-id envoy-1 --envoy envoy " +
		"--http-addr :9081 --https-addr :9444 -- --concurrency 1 > agent.log 2>&1 &")
	s.until("muster dp status | grep 'envoy-1 .*SYNCED' && curl -s http://127.0.0.1:9081")
	return []string{"9080", "9081"}
}

// send returns the response to a request, and what the upstream has received if it has responded.
func send(s *shell, port, path, args string) (status int, header http.Header, seen echo.Answer) {
	s.t.Helper()
	n, _ := s.run("curl -si --raw --path-as-is -m 60 " + args + " 'http://127.0.0.1:" + port + path + "'")
	resp, err := http.ReadResponse(bufio.NewReader(strings.NewReader(s.output(n))), nil)
	if err != nil {
		s.t.Fatalf("%s on port %s: %v", path, port, err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, _ := io.ReadAll(resp.Body)
	_ = json.Unmarshal([]byte(cmp.Or(resp.Header.Get(seenHeader), string(body))), &seen) // a response of the data plane leaves it empty
	return resp.StatusCode, resp.Header, seen
}

func checkExchanges(s *shell, ports []string, exchanges []exchange) {
	s.t.Helper()
	for _, port := range ports {
		for _, x := range exchanges {
			status, header, seen := send(s, port, x.path, x.args)
			check := func(what, got, want string) {
				if got != want {
					s.t.Errorf("port %s, %s %s: %s is %q, want %q", port, x.path, x.args, what, got, want)
				}
			}
			check("the status", strconv.Itoa(status), strconv.Itoa(x.status))
			if x.upstream != "" {
				check("the upstream", seen.Upstream+" "+seen.Path, x.upstream)
			}
			for name, want := range x.received {
				check("the upstream's "+name, strings.Join(http.Header(seen.Headers).Values(name), ", "), want)
			}
			for name, want := range x.returned {
				check("the response's "+name, header.Get(name), want)
			}
		}
	}
}

const realtimeHost = "realtime-dev.supabase-realtime"

func withSupabase(s *shell) {
	startStandIns(s, "auth=127.0.0.2:9999", "rest=127.0.0.3:3000", realtimeHost+"=127.0.0.4:4000", "storage=127.0.0.5:5000",
		"functions=127.0.0.6:9000", "meta=127.0.0.7:8080", "studio=127.0.0.8:3000")
	s.must(`cat > .env <<'ENV'
# Like Supabase's, this file is not a shell script.
STUDIO_DEFAULT_ORGANIZATION=Default Organization
ANON_KEY=anon.jwt
SERVICE_ROLE_KEY=service.jwt
SUPABASE_PUBLISHABLE_KEY=sb_publishable_1
SUPABASE_SECRET_KEY=sb_secret_1
ANON_KEY_ASYMMETRIC=anon.signed
SERVICE_ROLE_KEY_ASYMMETRIC=service.signed
DASHBOARD_USERNAME=admin
DASHBOARD_PASSWORD=0070 $x
ENV`)
	withDev(s)
}

// TestKongPage_RunsSupabase expects what the rules of Supabase's own Kong file of 2026 give, which were read and not run.
func TestKongPage_RunsSupabase(t *testing.T) {
	t.Parallel()
	s := followAll(t, page{kongPage, withSupabase, nil})
	const (
		anon, service = "-H 'apikey: anon.jwt'", "-H 'apikey: service.jwt'"
		public        = "-H 'apikey: sb_publishable_1'"
		user          = " -H 'Authorization: Bearer ann.jwt'"
		login         = `-u "admin:$DASHBOARD_PASSWORD"`
		webSocket     = "-H 'Connection: Upgrade' -H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 13' -H 'Sec-WebSocket-Key: MDEyMzQ1Njc4OWFiY2RlZg=='"
	)
	authorization := func(value string) map[string]string { return map[string]string{"Authorization": value} }
	policy := func(value string) map[string]string {
		return map[string]string{"Content-Security-Policy": value, "X-Content-Type-Options": "nosniff"}
	}
	withoutOpaqueKeys := []exchange{
		{"/auth/v1/verify?token=1", "", 200, "auth /verify?token=1", nil, nil},
		{"/auth/v1/.well-known/jwks.json", "", 200, "auth /.well-known/jwks.json", nil, nil},
		{"/.well-known/oauth-authorization-server/auth/v1", "", 200, "auth /.well-known/oauth-authorization-server", nil, nil},
		{"/auth/v1/admin/users", "", 401, "", nil, nil},
		{"/auth/v1/verify/../admin/users", "", 401, "", nil, nil},
		{"/auth/v1/user", anon + user, 200, "auth /user", authorization("Bearer ann.jwt"), nil},
		{"/rest/v1/todos?id=eq.1", anon, 200, "rest /todos?id=eq.1", authorization("anon.jwt"), nil},
		{"/rest/v1/todos", "-H 'apikey: wrong'" + user, 401, "", nil, nil},
		{"/rest/v1/todos", "-X OPTIONS -H 'Origin: https://a.test' -H 'Access-Control-Request-Method: GET' -H 'Access-Control-Request-Headers: authorization'",
			200, "", nil, map[string]string{"Access-Control-Allow-Origin": "*", "Access-Control-Allow-Headers": "authorization"}},
		{"/rest/v1/", anon, 403, "", nil, nil},
		{"/rest/v1/", service, 200, "rest /", nil, nil},
		{"/graphql/v1", anon + user, 200, "rest /rpc/graphql", map[string]string{"Content-Profile": "graphql_public", "Authorization": "Bearer ann.jwt"}, nil},
		{"/realtime/v1/websocket?apikey=anon.jwt", webSocket, 101, realtimeHost + " /socket/websocket?apikey=anon.jwt", map[string]string{"X-Api-Key": "anon.jwt", "Upgrade": "websocket"}, nil},
		{"/realtime/v1/websocket", webSocket, 401, "", nil, nil},
		{"/realtime/v1/api/broadcast", anon + user, 200, realtimeHost + " /api/broadcast", authorization("Bearer ann.jwt"), nil},
		{"/realtime/v1/api/tenants/1", service, 403, "", nil, nil},
		{"/storage/v1/object/a.png?X-Amz-Signature=1", "", 200, "storage /object/a.png?X-Amz-Signature=1", map[string]string{"Authorization": "", "X-Forwarded-Prefix": "/storage/v1/"}, policy("")},
		{"/storage/v1/s3/a", "-H 'Authorization: AWS4-HMAC-SHA256 x'", 200, "storage /s3/a", authorization("AWS4-HMAC-SHA256 x"), nil},
		{"/storage/v1/object/a", "-H 'Respond-With: Text/HTML'", 200, "", nil, policy("sandbox")},
		{"/storage/v1/object/a", "-H 'Respond-With: image/svg+xml'", 200, "", nil, policy("sandbox")},
		{"/functions/v1/hello", "-H 'sb-api-key: forged'" + user, 200, "functions /hello", map[string]string{"Sb-Api-Key": "", "Authorization": "Bearer ann.jwt"}, nil},
		{"/pg/tables", anon, 403, "", nil, nil},
		{"/pg/tables", service, 200, "meta /tables", nil, nil},
		{"/project/default", service, 401, "", nil, nil},
		{"/project/default", login, 200, "studio /project/default", authorization(""), nil},
		{"/api/mcp", login, 403, "", nil, nil},
	}
	ports := dataPlanes(s)
	checkExchanges(s, ports, append([]exchange{
		{"/rest/v1/todos", public + " -H 'Authorization: Bearer sb_publishable_1'", 200, "", authorization("Bearer anon.signed"), nil},
		{"/rest/v1/todos", public + user, 200, "", authorization("Bearer ann.jwt"), nil},
		{"/rest/v1/todos", public + " -H 'Authorization: Bearer sb_secret_1'", 200, "", authorization("Bearer anon.signed"), nil},
		{"/rest/v1/", "-H 'apikey: sb_secret_1'", 200, "rest /", authorization("Bearer service.signed"), nil},
		{"/realtime/v1/websocket?apikey=sb_publishable_1", webSocket, 101, realtimeHost + " /socket/websocket?apikey=anon.signed", map[string]string{"X-Api-Key": "anon.signed"}, nil},
		{"/functions/v1/hello", "-H 'Authorization: Bearer sb_secret_1'", 200, "", map[string]string{"Sb-Api-Key": "service.signed"}, nil},
	}, withoutOpaqueKeys...))

	s.must("sed '/opaque keys$/d' examples/supabase.yaml | muster sync --env --wait --yes -")
	checkExchanges(s, ports, append(withoutOpaqueKeys, exchange{path: "/rest/v1/todos", args: public, status: 401}))
}

// TestKongNote_LeadsToAWorkingRoute does what convert says to do about an Authorization that it cannot convert.
func TestKongNote_LeadsToAWorkingRoute(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	withDev(s)
	s.must(`cat > kong.yaml <<'YAML'
_format_version: "3.0"
services:
  - name: data
    url: http://127.0.0.1:7180
    routes: [{name: data, paths: [/data/]}]
    plugins: [{name: request-transformer, config: {add: {headers: ["Authorization: $(headers.authorization or headers.apikey)"]}}}]
YAML`)
	s.must("muster convert kong.yaml --old-kong-defaults --output-file muster.yaml --overwrite 2> notes && muster apply --wait muster.yaml")
	ports := dataPlanes(s)
	checkExchanges(s, ports, []exchange{{path: "/data/rows", args: "-H 'apikey: k'", status: 503}})

	s.must(`config=$(grep -o '{functions: [^}]*}' notes | sed 's/VALUE/ngx.var.http_authorization or ngx.var.http_apikey/')`)
	s.must(`sed "/mocking:/,/with_mock_header:/c\\          serverless-pre-function: $config" muster.yaml | muster apply --wait -`)
	checkExchanges(s, ports, []exchange{
		{"/data/rows", "-H 'apikey: k'", 200, "echo /rows", map[string]string{"Authorization": "k"}, nil},
		{"/data/rows", "-H 'apikey: k' -H 'Authorization: Bearer ann'", 200, "echo /rows", map[string]string{"Authorization": "Bearer ann"}, nil},
	})
}

func TestModelsPage_RecipesWork(t *testing.T) {
	t.Parallel()
	s := followAll(t, page{
		modelsPage,
		func(s *shell) {
			startStandIns(s, providerName+"=127.0.0.1:8080", "first=127.0.0.2:8000", "second=127.0.0.3:8000")
		},
		[]rule{{match: "muster dev", until: "grep -q '" + devReady + "' dev.log"}},
	})
	bearer := func(audience string) string {
		return `-H "Authorization: Bearer $(curl -s 'http://localhost:8080/token?aud=` + audience + `')"`
	}
	const metadata = "/.well-known/oauth-protected-resource/mcp"
	challenge := map[string]string{"WWW-Authenticate": `Bearer resource_metadata="http://127.0.0.1:9080` + metadata + `"`}
	ports := dataPlanes(s)
	checkExchanges(s, ports, []exchange{
		{"/v1/models", "-H 'Authorization: Bearer search-team-key'", 200, "echo /v1/models", map[string]string{"Authorization": "Bearer sk-provider-key"}, nil},
		{"/v1/models", "-H 'Authorization: Bearer sk-provider-key'", 401, "", nil, nil},
		{"/v1/models", "", 401, "", nil, nil},
		{"/mcp", "", 401, "", nil, challenge},
		{"/mcp", "-H 'Authorization: Bearer nonsense'", 401, "", nil, challenge},
		{"/mcp", bearer("another-application"), 403, "", nil, nil},
		{"/mcp", bearer("http://127.0.0.1:9080/mcp"), 200, "echo /mcp", nil, map[string]string{"WWW-Authenticate": ""}},
		{metadata, "", 200, "", nil, nil},
	})

	// A session continues on the node of its first request, through any data plane, and clients spread over the nodes.
	nodes := map[string]bool{}
	for client := range 12 {
		from := "--interface 127.0.1." + strconv.Itoa(client+1)
		_, _, first := send(s, ports[0], "/tools/mcp", from)
		nodes[first.Upstream] = true
		checkExchanges(s, ports, []exchange{{path: "/tools/mcp", args: from + " -H 'Mcp-Session-Id: 1'", status: 200, upstream: first.Upstream + " /tools/mcp"}})
	}
	if len(nodes) != 2 {
		t.Errorf("the clients reached the nodes %v, want both", nodes)
	}
}
