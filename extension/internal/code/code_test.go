package code_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/builtin"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/wire"
)

// plane is a host with one program.
type plane struct {
	*extension.Host
	t       testing.TB
	log     bytes.Buffer
	metrics *prometheus.Registry
	sources int
	config  map[string]any
	// edit changes a program before it is loaded.
	edit func(*codeconfig.Program)
}

func newPlane(t testing.TB) *plane {
	t.Helper()
	p := &plane{t: t, metrics: prometheus.NewRegistry()}
	p.Host = builtin.New(extension.Env{Logger: slog.New(slog.NewTextHandler(&p.log, nil)), Metrics: p.metrics})
	var running sync.WaitGroup
	running.Go(func() { p.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return p
}

// function is the body of an inline function, with its phase and owner. A namespace may follow the owner and a slash.
type function struct {
	phase       luaapi.Phase
	owner, body string
}

// load replaces the program. Access runs at the last place, and all other phases at the first.
func (p *plane) load(functions ...function) {
	p.t.Helper()
	program := codeconfig.Program{Places: []codeconfig.Place{codeconfig.BeforeAuthentication, codeconfig.AfterLimits}}
	for i, f := range functions {
		p.sources++
		id := fmt.Sprint("source-", p.sources)
		if err := p.Configure(codeconfig.Sources, id, pluginconfig.Encode(codeconfig.Source{Name: "f", Text: "return function(conf, ctx)\n" + f.body + "\nend"})); err != nil {
			p.t.Fatal(err)
		}
		var scope luaapi.Scope
		scope.Owner, scope.Namespace, _ = strings.Cut(f.owner, "/")
		program.Uses = append(program.Uses, codeconfig.Use{Plugin: "inline", Object: "route/r", Scope: scope, Phases: []luaapi.Phase{f.phase}, Functions: []string{id}, Config: p.config})
		place := codeconfig.BeforeAuthentication
		if f.phase == luaapi.Access {
			place = codeconfig.AfterLimits
		}
		program.Calls = append(program.Calls, codeconfig.Call{Use: i, Phase: f.phase, Place: place})
	}
	if p.edit != nil {
		p.edit(&program)
	}
	if err := p.Configure(codeconfig.Programs, "r", pluginconfig.Encode(program)); err != nil {
		p.t.Fatal(err)
	}
}

// at passes a request through one place. It returns the status and body of the answer, or "passed".
func (p *plane) at(ctx context.Context, place codeconfig.Place, r *extension.Request) string {
	p.t.Helper()
	steps, err := p.WithStep(nil, wire.RouteStep+string(place), "r")
	if err != nil {
		p.t.Fatal(err)
	}
	if answer := steps.Run(ctx, r); answer != nil {
		return strings.TrimSpace(fmt.Sprint(answer.Status, " ", string(answer.Body)))
	}
	return "passed"
}

func newRequest() *extension.Request {
	return &extension.Request{Method: http.MethodGet, Path: "/", Header: http.Header{http.CanonicalHeaderKey(codeconfig.VariablesHeader): {"127.0.0.1\t80\tHTTP/1.1\tr1"}}}
}

// serve passes a request through both places.
func (p *plane) serve() string {
	p.t.Helper()
	r := newRequest()
	defer r.Done()
	if answer := p.at(p.t.Context(), codeconfig.BeforeAuthentication, r); answer != "passed" {
		return answer
	}
	return p.at(p.t.Context(), codeconfig.AfterLimits, r)
}

func TestFailure_IsLoggedCountedAndReported(t *testing.T) {
	for reason, body := range map[string]string{
		"error":  "local user; return user.name",
		"steps":  "while true do end",
		"memory": `local s = "x" while true do s = s .. s end`,
		"depth":  "local function f() return 1 + f() end f()",
	} {
		p := newPlane(t)
		p.load(function{luaapi.Access, "", body})
		if got := p.serve(); got != "500" {
			t.Errorf("%s: %s", reason, got)
		}
		if log := p.log.String(); !strings.Contains(log, `plugin=inline object=route/r phase=access error="f:2: `) {
			t.Errorf("%s: logged %s", reason, log)
		}
		if failing := p.FailingDependencies(); len(failing) != 1 || failing[0].GetAddress() != "inline of route/r" || !strings.HasPrefix(failing[0].GetCause(), "f:2: ") {
			t.Errorf("%s: reported %v", reason, failing)
		}
		scraped := httptest.NewRecorder()
		promhttp.HandlerFor(p.metrics, promhttp.HandlerOpts{}).ServeHTTP(scraped, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
		if !strings.Contains(scraped.Body.String(), `muster_lua_failures_total{reason="`+reason+`"} 1`) {
			t.Errorf("%s: counted %s", reason, scraped.Body)
		}
	}
}

func TestFailure_ShowsNoSecretAndOnlyTheLogItsMessage(t *testing.T) {
	p := newPlane(t)
	p.config = map[string]any{"auth": map[string]any{"api_key": `can"ary`}, "name": "public"}
	p.load(function{luaapi.Access, "", `error(conf.auth.api_key .. require("cjson").encode(conf.auth) .. conf.name)`})
	if got, log := p.serve(), p.log.String(); got != "500" || strings.Contains(log, "ary") || !strings.Contains(log, "public") {
		t.Errorf("%s, logged %s", got, log)
	}
	if failing := p.FailingDependencies(); len(failing) != 1 || strings.Contains(failing[0].GetCause(), "public") {
		t.Errorf("reported %v", failing)
	}
}

func TestRequest_KeepsTheVersionWithWhichItBegan(t *testing.T) {
	p := newPlane(t)
	version := func(name string) {
		p.load(function{luaapi.Rewrite, "", `ctx.first = "` + name + `"`}, function{luaapi.Access, "", `return 200, ctx.first .. " ` + name + `"`})
	}
	version("old")
	r := newRequest()
	p.at(t.Context(), codeconfig.BeforeAuthentication, r)
	version("new")
	if got := p.at(t.Context(), codeconfig.AfterLimits, r); got != "200 old old" {
		t.Errorf("under way: %s", got)
	}
	if got := p.serve(); got != "200 new new" {
		t.Errorf("afterwards: %s", got)
	}
	r.Done()
	if got := p.at(t.Context(), codeconfig.AfterLimits, r); got != "503" {
		t.Errorf("without the first call: %s", got)
	}
}

func TestCall_OutlastsTheHeadersOnlyForLaterPhases(t *testing.T) {
	for phase, lasts := range map[luaapi.Phase]bool{luaapi.Access: false, luaapi.HeaderFilter: false, luaapi.BodyFilter: true, luaapi.Log: true} {
		p, r := newPlane(t), newRequest()
		p.load(function{phase, "", ""})
		p.at(t.Context(), codeconfig.BeforeAuthentication, r)
		if !r.WantsResponse() {
			t.Errorf("%s: the call ends before later places have run", phase)
		}
		r.Respond(&extension.Response{Status: http.StatusOK})
		if r.WantsDone() != lasts || r.WantsResponse() {
			t.Errorf("%s: after the headers, the call lasts: %v", phase, r.WantsDone())
		}
		r.Done()
	}
}

func TestScopes_ShareNoState(t *testing.T) {
	p := newPlane(t)
	const read = `ngx.req.set_header("X-" .. %q, tostring(ctx.a) .. tostring(ngx.ctx.a) .. tostring(ngx.shared.d:get("a")))`
	p.load(
		function{luaapi.Rewrite, "one", `ctx.a, ngx.ctx.a = 1, 1; ngx.shared.d:set("a", 1)`},
		function{luaapi.Rewrite, "one", fmt.Sprintf(read, "One")}, function{luaapi.Rewrite, "two", fmt.Sprintf(read, "Two")},
		function{luaapi.Rewrite, "one/shop", fmt.Sprintf(read, "Shop")},
		function{luaapi.Access, "", `return 200, ngx.var.http_x_one .. " " .. ngx.var.http_x_two .. " " .. ngx.var.http_x_shop`},
	)
	if got := p.serve(); got != "200 111 nilnilnil nilnilnil" {
		t.Error(got)
	}
}

func TestFetch_StaysWithinItsLimits(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/large":
			_, _ = w.Write(make([]byte, 8<<20+1))
		case "/medium":
			_, _ = w.Write(make([]byte, 8<<20))
		case "/encoding":
			_, _ = fmt.Fprint(w, r.Header["Accept-Encoding"], r.Header["X-Empty"][:1])
		case "/hang":
			<-r.Context().Done()
		case "/moved":
			http.Redirect(w, r, "/", http.StatusFound)
		default:
			_, _ = io.WriteString(w, r.Host)
		}
	}))
	defer service.Close()
	p := newPlane(t)
	for body, want := range map[string]string{
		`return 200, get("/", {headers = {Host = "a.test"}}).body`:          "200 a.test",
		`return 200, tostring(get("/moved").status)`:                        "200 302",
		`c:set_timeout(10); return 200, (select(2, get("/hang")))`:          "200 timeout",
		`return 200, tostring(#get("/medium").body)`:                        "200 8388608",
		`return 200, get("/encoding", {headers = {["X-Empty"] = ""}}).body`: "200 [] []",
		`pcall(get, "/large")`:                                              "500",
		`for i = 1, 10 do get("/") end`:                                     "passed",
		`for i = 1, 11 do pcall(get, "/") end`:                              "500",
		`return 200, tostring((c:request_uri("file:///etc/hostname")))`:     "200 nil",
	} {
		p.load(function{luaapi.Access, "", `local c = require("resty.http").new()
			local function get(path, options) return c:request_uri("` + service.URL + `" .. path, options) end ` + body})
		if got := p.serve(); got != want {
			t.Errorf("%s: %s, want %s", body, got, want)
		}
	}
}

func TestBodyFilter_SeesEachEventAndTheEnd(t *testing.T) {
	p := newPlane(t)
	p.load(function{luaapi.BodyFilter, "", `ngx.arg[1] = ngx.arg[1]:upper() .. (ngx.arg[2] and "end" or "")`})
	r := newRequest()
	defer r.Done()
	p.at(t.Context(), codeconfig.BeforeAuthentication, r)
	resp := &extension.Response{Status: http.StatusOK, Header: http.Header{"Content-Type": {"text/event-stream"}}}
	r.Respond(resp)
	for i, c := range [][2]string{{"a\n\nb", "A\n\n"}, {"\n\n", "B\n\n"}, {"", "end"}} {
		if got, err := resp.Pass([]byte(c[0]), i == 2); string(got) != c[1] || err != nil {
			t.Errorf("%q gives %q, %v", c[0], got, err)
		}
	}
}

func TestProgram_IsRefusedWithoutItsSource(t *testing.T) {
	p := newPlane(t)
	err := p.Configure(codeconfig.Programs, "r", pluginconfig.Encode(codeconfig.Program{
		Places: codeconfig.Places(), Uses: []codeconfig.Use{{Plugin: "own", Modules: map[string]codeconfig.Module{"own": {Source: "own@1"}}}},
	}))
	if _, unusable := p.WithStep(nil, wire.RouteStep+string(codeconfig.AfterLimits), "r"); err == nil || unusable == nil {
		t.Errorf("configuring: %v; calling: %v", err, unusable)
	}
}
