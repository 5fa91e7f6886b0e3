package luaapi

import (
	"strings"
	"testing"
)

func TestScanParts(t *testing.T) {
	const split, some, repeated = "split between two", "only some parts", "each time"
	// A line of dashes begins a library.
	for text, want := range map[string]string{
		`ngx.arg[1] = ngx.arg[1]:gsub("a", "b")`:                                 split,
		`ngx["arg"][1], ngx.arg[2] = mask(ngx.arg[1]), true`:                     split,
		`t.a, ngx.arg[1], t[f(1)].b = 1, ngx.arg[1]:upper(), 2`:                  split,
		`return {body_filter = function() ngx.arg[1], a = f(ngx.arg[1]), 1 end}`: split,
		`local arg = ngx.arg local same = arg same[1] = mask(arg[1])`:            split,
		`local n = ngx local a = n.arg a[1] = mask(a[1])`:                        split,
		`ngx.arg[i] = 1`: split,
		`mask(ngx.arg)`:  split,
		`if ngx.arg[1]:find("secret") then ngx.arg[1] = nil end`:                                  split,
		`ngx.arg[1] = mask(core.response.hold_body_chunk(ctx, true))`:                             split,
		`ngx.arg[1] = f(ngx.arg[1]) -- core.response.hold_body_chunk(ctx)`:                        split,
		`lib.f()----ngx.arg[1] = f(ngx.arg[1])`:                                                   "in line 1 of the library lib, ",
		`lib.f(ngx)----function f(n) n.arg[1] = g(n.arg[1]) end`:                                  split,
		`lib.put(ngx.arg[1]:upper())----ngx.arg[1] = text`:                                        split,
		`ngx.arg[1] = f(ngx.arg[1])----core.response.hold_body_chunk(ctx)`:                        split,
		`if ngx.arg[2] then ngx.arg[1] = "hidden" end`:                                            some,
		`if ngx.arg[2] then ngx.arg[1] = nil end`:                                                 some,
		`ngx.arg[1] = "hidden"`:                                                                   repeated,
		`ngx.arg[1] = "" .. conf.text`:                                                            repeated,
		`ngx.arg[1] = nil`:                                                                        "",
		`ngx.arg[1], ngx.arg[2] = conf.page, true`:                                                "",
		`if ngx.arg[2] then ngx.arg[1] = "a" else ngx.arg[1] = "" end`:                            some,
		`if bad then ngx.arg[1] = nil elseif ngx.arg[2] then ngx.arg[1] = "a" end`:                some,
		`if json then ngx.arg[1] = f(r.hold_body_chunk(ctx)) else ngx.arg[1] = f(ngx.arg[1]) end`: split,
		`local hold = core.response.hold_body_chunk if ngx.arg[2] then ngx.arg[1] = "a" end`:      some,
		`local hold = core.response.hold_body_chunk ngx.arg[1] = f(hold(ctx, true))`:              split,
		`local hold = core.response.hold_body_chunk ngx.arg[1] = f(hold(ctx))`:                    "",
		`local b = core.response.hold_body_chunk(ctx) ngx.arg[1] = mask(b)`:                       "",
		`ngx.arg[1] = lib.whole()----core.response.hold_body_chunk(ctx, nil, nil, 9)`:             "",
		`ngx.arg[1] = mask(core.response.hold_body_chunk(ctx, false, 9))`:                         split,
		`local arg = ngx.arg local part, last = arg[1], arg[2] n = #part`:                         "",
		`local ngx = ngx print({ngx.arg[1], last = ngx.arg[2]}, conf.arg)`:                        "",
		`if ngx.arg[1] == "a" then ctx.seen, ctx.b = ngx.arg[1], ngx.arg[2] end`:                  "",
	} {
		var sources []Source
		for source := range strings.SplitSeq(text, "----") {
			sources = append(sources, Source{Name: "lib", Text: source})
		}
		if w, found := ScanParts(sources...); found != (want != "") || !strings.Contains(w.Message, want) {
			t.Errorf("%s: got %v, want %q", text, w, want)
		}
	}
}

func TestScanPath(t *testing.T) {
	for source, want := range map[string]int{
		"\nreturn ngx.var.uri":                       2,
		"local v = ngx.var\n\nreturn v['uri']":       3,
		"return ctx.var.upstream_uri":                1,
		"return ctx.var.uri, conf.uri, ngx.var.host": 0,
		"ngx.var.upstream_uri = '/'":                 0,
	} {
		if got := ScanPath(source); got != want {
			t.Errorf("%q: got line %d, want %d", source, got, want)
		}
	}
}
