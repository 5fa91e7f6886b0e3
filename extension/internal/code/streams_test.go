package code_test

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
)

const (
	event = `data: {"id":"chat-0123456789abcdefghijklmnopqrstuv","object":"chat.completion.chunk","created":1700000000,` +
		`"choices":[{"index":0,"delta":{"content":" word"},"finish_reason":null}],"usage":{"tokens":1}}` + "\n\n"
	decodeEvents = `for text in ngx.arg[1]:gmatch("data: ([^\n]+)") do ctx.usage = require("cjson").decode(text).usage end`
	eventStream  = "Content-Type: text/event-stream"
)

func current(p *codeconfig.Program) { p.Level = codeconfig.ProgramLevel }

// respond begins a request's response, which has one header.
func (p *plane) respond(header string) (*extension.Request, *extension.Response) {
	p.t.Helper()
	r := newRequest()
	p.t.Cleanup(r.Done)
	for _, place := range []codeconfig.Place{codeconfig.BeforeAuthentication, codeconfig.AfterLimits} {
		if got := p.at(p.t.Context(), place, r); got != "passed" {
			p.t.Fatalf("%s: %s", place, got)
		}
	}
	name, value, _ := strings.Cut(header, ": ")
	resp := &extension.Response{Status: http.StatusOK, Header: http.Header{name: {value}}}
	r.Respond(resp)
	return r, resp
}

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestBodyFilter_GetsPartsUnlessTheProgramIsOld(t *testing.T) {
	const mark = `ngx.arg[1] = ngx.arg[1] .. (ngx.arg[2] and "$" or ",")`
	const hold = `local all = require("apisix.core").response.hold_body_chunk(ctx%s) if all then ngx.arg[1] = "[" .. all .. "]" end`
	for _, c := range []struct {
		edit               func(*codeconfig.Program)
		header, code, want string
	}{
		{nil, "Content-Length: 5", mark, "||a\n\nbc$"},
		{nil, "Transfer-Encoding: chunked", mark, "||a\n\nbc$"},
		{nil, eventStream, mark, "|a\n\n,|bc$"},
		{current, "Content-Length: 65536", mark, "||a\n\nbc,$"},
		{current, "Content-Length: 65537", mark, "a,|\n\nb,|c,$"},
		{current, "Transfer-Encoding: chunked", mark, "a,|\n\nb,|c,$"},
		{current, eventStream, mark, "|a\n\n,|bc,$"},
		{current, "Transfer-Encoding: chunked", `ngx.arg[2] = true`, "a||"},
		{current, "Transfer-Encoding: chunked", fmt.Sprintf(hold, ""), "||[a\n\nbc]"},
		{current, "Transfer-Encoding: chunked", fmt.Sprintf(hold, ", true"), "a|\n\nb|c[a\n\nbc]"},
		{current, "Transfer-Encoding: chunked", fmt.Sprintf(hold, ", false, 2"), "|[a\n]|c"},
	} {
		p := newPlane(t)
		p.edit = c.edit
		p.load(function{luaapi.BodyFilter, "", c.code})
		_, resp := p.respond(c.header)
		var sent []string
		for i, part := range []string{"a", "\n\nb", "c"} {
			out, err := resp.Pass([]byte(part), i == 2)
			if err != nil {
				t.Fatal(err)
			}
			sent = append(sent, string(out))
		}
		if got := strings.Join(sent, "|"); got != c.want {
			t.Errorf("%s, current: %v, %s: got %q, want %q", c.header, c.edit != nil, c.code, got, c.want)
		}
	}
}

func TestBodyFilter_KeepsTheTopLevelOfAFunctionForTheRequest(t *testing.T) {
	p := newPlane(t)
	p.load(function{luaapi.BodyFilter, "", `count = (count or 0) + 1 ngx.arg[1] = count`})
	for range 2 {
		_, resp := p.respond(eventStream)
		if got, err := resp.Pass([]byte(event+event), true); string(got) != "123" || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
	}
}

// 20,000 events allocate more than one call may.
func TestStreams_CostNoMemoryForWhatHasPassed(t *testing.T) {
	for _, code := range []string{
		decodeEvents,
		`ctx.text = ((ctx.text or "") .. ngx.arg[1]):sub(-4000)`,
		`ctx.parts = ctx.parts or {} if #ctx.parts < 1000 then table.insert(ctx.parts, ngx.arg[1]:rep(100):sub(1, 1)) end`,
		`tostring({ngx.arg[1]:rep(10)})`,
	} {
		p := newPlane(t)
		p.load(function{luaapi.BodyFilter, "", code})
		_, resp := p.respond(eventStream)
		before, events := liveHeap(), bytes.Repeat([]byte(event), 100)
		for i := range 200 {
			if got, err := resp.Pass(events, false); !bytes.Equal(got, events) || err != nil {
				t.Fatalf("%s: after %d events: %v", code, 100*i, err)
			}
		}
		if grown := liveHeap() - before; grown > 1<<20 {
			t.Errorf("%s: the heap has grown by %d bytes", code, grown)
		}
		runtime.KeepAlive(resp)
	}
}

// Each keeps a new megabyte of each event in another place.
func TestStreams_CannotHoardMemory(t *testing.T) {
	for _, keep := range []string{
		`ctx[n] = big`, `ngx.ctx[n] = big`, `global = {global, big}`, `conf[n] = big`, `conf.inner[n] = big`, `ctx.var["own" .. n] = big`, `ctx.var[big] = 1`,
		`core.ctx.register_var("own" .. n, function() return big end)`, `ctx[n] = big:gmatch("x")`, `ctx[n] = ngx.re.gmatch(big, "x")`,
		`ctx[n] = core.json.delay_encode(big)`, `ctx[n] = require(big)`, `ctx[n] = setmetatable({}, {big})`,
		`ngx.arg[1] = big core.response.hold_body_chunk(ctx)`, `ngx.arg[1] = big`, `core.lrucache.global(n, nil, function() return function() return big end end)`,
		`ctx[n] = core.lrucache.new() ctx[n](1, nil, function() return function() return big end end)`,
	} {
		p := newPlane(t)
		p.config, p.edit = map[string]any{"inner": map[string]any{}}, current
		p.load(function{luaapi.BodyFilter, "", `local core = require("apisix.core") ctx.n = (ctx.n or 0) + 1
			local n, big = ctx.n, ("x"):rep(2^20) .. ctx.n ` + keep})
		r, resp := p.respond(eventStream)
		var err error
		for i := 0; i < 40 && err == nil; i++ {
			_, err = resp.Pass([]byte(event), false)
		}
		r.Done()
		if !errors.Is(err, lua.ErrMemory) {
			t.Errorf("%s: %v", keep, err)
		}
	}
}

func TestStreams_ThatHoardLeaveRoomForOthers(t *testing.T) {
	p := newPlane(t)
	p.load(function{luaapi.BodyFilter, "", `if ngx.arg[1] == "hoard\n\n" then ctx.kept = ("x"):rep(15 * 2^20) end ` + decodeEvents})
	hoarders := 0
	for ; hoarders < 20; hoarders++ {
		r, resp := p.respond(eventStream)
		if _, err := resp.Pass([]byte("hoard\n\n"), false); err != nil {
			r.Done()
			break
		}
	}
	_, resp := p.respond(eventStream)
	if _, err := resp.Pass(bytes.Repeat([]byte(event), 1000), true); err != nil || hoarders < 10 || hoarders > 12 {
		t.Errorf("beside %d streams that hold 15 MiB, another gets %v", hoarders, err)
	}
}

func TestBodyFilter_IsChargedForWhatItAddsToOneRead(t *testing.T) {
	for _, edit := range []func(*codeconfig.Program){nil, current} {
		p := newPlane(t)
		p.edit = edit
		p.load(function{luaapi.BodyFilter, "", `ngx.arg[1] = ngx.arg[1]:rep(14)`})
		unsent, body := 0, make([]byte, 2<<20)
		for range 12 {
			_, resp := p.respond("Transfer-Encoding: chunked")
			out, err := resp.Pass(body, true)
			if err != nil {
				break
			}
			unsent += len(out)
		}
		if unsent == 0 || unsent > 256<<20 {
			t.Errorf("current: %v; slow clients keep %d bytes", edit != nil, unsent)
		}
	}
}

func TestRequests_HoldNoGarbageWhileTheyWait(t *testing.T) {
	p := newPlane(t)
	p.load(function{luaapi.Access, "", `ctx.length = #("x"):rep(16 * 2^20)`}, function{luaapi.Log, "", ""})
	for range 20 {
		p.respond(eventStream) // it fails for a request that gets 503
	}
}

// BenchmarkConf compares a look-up in a small and in a large configuration.
func BenchmarkConf(b *testing.B) {
	for _, entries := range []int{5, 500} {
		b.Run(fmt.Sprint(entries), func(b *testing.B) {
			p, tenants := newPlane(b), map[string]any{}
			for i := range entries {
				tenants[fmt.Sprint("tenant-", i)] = map[string]any{"plan": "free"}
			}
			p.config = map[string]any{"tenants": tenants}
			p.load(function{luaapi.Access, "", `conf.seen = true if conf.tenants["tenant-3"].plan ~= "free" then return 403 end`})
			for b.Loop() {
				if got := p.serve(); got != "passed" {
					b.Fatal(got)
				}
			}
		})
	}
}
