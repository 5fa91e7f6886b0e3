package code_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/luaapi"
)

// answerTo returns what the access phase answers to a request for a.example.com.
func (p *plane) answerTo(target string) string {
	p.t.Helper()
	r := newRequest()
	defer r.Done()
	r.Host = "a.example.com"
	r.Path, r.Query, _ = strings.Cut(target, "?")
	p.at(p.t.Context(), codeconfig.BeforeAuthentication, r)
	return p.at(p.t.Context(), codeconfig.AfterLimits, r)
}

func TestOwnVariables_AreNilBeforeTheScopeAssignsThem(t *testing.T) {
	const read = `return 200, ctx.var.user or "guest"`
	for _, c := range []struct{ owner, code, want string }{
		{"", `if false then ctx.var.user = "ann" end`, "200 guest"},
		{"", `local var = ctx.var if false then var["user"] = "ann" end`, "200 guest"},
		{"", `local t = {} t.user = "ann"`, "500"},
		{"", `if false then require("apisix.core").ctx.register_var("user", print) end`, "500"},
		{"other", `ctx.var.user = "ann"`, "500"},
	} {
		p := newPlane(t)
		p.load(function{luaapi.Rewrite, c.owner, c.code}, function{luaapi.Access, "", read})
		if got := p.serve(); got != c.want {
			t.Errorf("%s: got %s, want %s", c.code, got, c.want)
		}
	}
}

func TestPath_IsRewrittenOnlyInNgxVar(t *testing.T) {
	p := newPlane(t)
	p.edit = func(program *codeconfig.Program) {
		program.Rewrite, program.Calls[1].AfterRewrite = &codeconfig.Rewrite{Pairs: []string{"^/api/(.*)", "/$1"}}, true
	}
	p.load(function{luaapi.Rewrite, "", `ctx.before = ngx.var.uri .. ngx.var.upstream_uri`},
		function{luaapi.Access, "", `return 200, table.concat({ctx.before, ctx.var.uri, ngx.var.uri, ctx.var.upstream_uri}, " ")`})
	for target, want := range map[string]string{"/api/admin?a": "200 /api/admin /api/admin /admin /admin?a", "/other": "200 /other /other /other /other"} {
		if got := p.answerTo(target); got != want {
			t.Errorf("%s: got %s, want %s", target, got, want)
		}
	}
}

// The expected values follow lua-resty-radixtree.
func TestRoute_ShowsWhatHasMatched(t *testing.T) {
	p := newPlane(t)
	p.edit = func(program *codeconfig.Program) {
		program.Route = &luaapi.Route{
			URIs:  []string{"/*", "/a*", "/a", "/users/:id/files/*rest"},
			Hosts: []string{"*.com", "b.example.com", "*.example.com"}, Labels: map[string]string{"zone": "eu"},
		}
	}
	p.load(function{luaapi.Access, "", `local all = {ctx.matched_route.value.labels.zone}
		for name, value in pairs(ctx.curr_req_matched) do all[#all + 1] = name .. "=" .. value end
		return 200, table.concat(all, " ")`})
	for target, want := range map[string]string{
		"/a": "_path=/a", "/ab": "_path=/a*", "/b/c%20d": ":ext=b/c d _path=/*", "/users/7": ":ext=users/7 _path=/*",
		"/users/7/files/x/y": "id=7 rest=x/y _path=/users/:id/files/*rest",
	} {
		if got := p.answerTo(target); got != "200 eu _method=GET _host=*.example.com "+want {
			t.Errorf("%s: got %s, want %s", target, got, want)
		}
	}
	p.edit = nil
	for _, code := range []string{`local _ = ctx.curr_req_matched`, `local _ = ctx.matched_route.value.labels`} {
		p.load(function{luaapi.Access, "", code})
		if got := p.answerTo("/a"); got != "500" {
			t.Errorf("%s, without the route: %s", code, got)
		}
	}
}

func TestConfVersion_ChangesWithTheConfigurationAndTheCode(t *testing.T) {
	p, seen := newPlane(t), map[string]bool{}
	for _, config := range []map[string]any{nil, {"a": 1}, {"a": 2}} {
		p.config, p.sources = config, 0
		for range 2 { // each load has a new source
			p.load(function{luaapi.Access, "", `return 200, ctx.conf_version`})
			version := p.serve()
			if seen[version] || p.serve() != version {
				t.Errorf("%v has the version %s", config, version)
			}
			seen[version] = true
		}
	}
}

func TestUpstreamHeaders_AreThoseThatArrived(t *testing.T) {
	p := newPlane(t)
	p.load(function{luaapi.HeaderFilter, "", `ngx.header["X-A"] = "changed" ngx.header["X-Seen"] = ngx.var.upstream_http_x_a or "none"`})
	first, last := newRequest(), newRequest()
	defer first.Done()
	last.Header = first.Header
	p.at(t.Context(), codeconfig.BeforeAuthentication, first)
	p.at(t.Context(), codeconfig.AfterLimits, last)
	resp := &extension.Response{Status: http.StatusOK, Header: http.Header{"X-A": {"original"}}}
	last.Respond(resp)
	resp.Header.Del("X-A") // as a filter between the two places may
	first.Respond(resp)
	if resp.Header.Get("X-Seen") != "original" {
		t.Errorf("got %v", resp.Header)
	}
}

func TestLog_SaysHowManyLinesWereDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlane(t)
		p.load(function{luaapi.Access, "", `for i = 1, 250 do ngx.log(ngx.WARN, "audit") end`})
		p.serve()
		time.Sleep(time.Second)
		synctest.Wait()
		if log := p.log.String(); strings.Count(log, "audit") != 100 || !strings.Contains(log, "object=route/r dropped=150") {
			t.Errorf("logged %s", log[max(0, len(log)-300):])
		}
	})
}
