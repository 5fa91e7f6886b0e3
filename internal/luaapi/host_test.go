package luaapi

import (
	"cmp"
	"flag"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/lua"
)

var rewrite = flag.Bool("rewrite", false, "write the reference, and with the tag lua the answers of nginx")

var testAPI = sync.OnceValue(New)

// fakeHost is a request in memory.
type fakeHost struct {
	catalog.Exchange
	body    []byte
	now     time.Time
	logs    []string
	fetched []Outbound
	reply   *Response
}

// newHost takes a request such as "GET /a?b", and header lines.
func newHost(request string, headers ...string) *fakeHost {
	h := &fakeHost{now: time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)}
	h.Exchange = catalog.Exchange{
		Scheme: "http", Host: "example.com", Protocol: "HTTP/1.1", Client: "127.0.0.1", Server: netip.MustParseAddrPort("127.0.0.1:9080"),
		RouteID: "r1", RouteName: "orders", Start: h.now, Header: map[string][]string{},
	}
	method, target, _ := strings.Cut(request, " ")
	h.Method = method
	h.Path, h.Query, _ = strings.Cut(target, "?")
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		h.Exchange.Header[canonical(name)] = append(h.Exchange.Header[canonical(name)], value)
	}
	return h
}

func (h *fakeHost) Header() map[string][]string { return h.Exchange.Header }
func (h *fakeHost) SetPath(path string) error   { h.Path = path; return nil }
func (h *fakeHost) SetQuery(query string)       { h.Query = query }
func (h *fakeHost) Body() ([]byte, error)       { return h.body, nil }
func (h *fakeHost) SetBody(body []byte) error   { h.body = body; return nil }
func (h *fakeHost) Now() time.Time              { return h.now }
func (h *fakeHost) Log(_ int, text string)      { h.logs = append(h.logs, text) }

func (h *fakeHost) UpstreamHeader() map[string][]string { return h.ResponseHeader }

func (h *fakeHost) SetHeader(name string, lines []string) {
	h.Exchange.Header[name] = lines
	if len(lines) == 0 {
		delete(h.Exchange.Header, name)
	}
}

func (h *fakeHost) Variable(name string) (string, bool) {
	if name == "upstream_uri" {
		return "", true
	}
	v := catalog.VariableNamed(strings.TrimPrefix(name, "client "))
	return v.Value(&h.Exchange), v.Name != "" && name != "time_local"
}

func (h *fakeHost) Fetch(call Outbound) (*Response, string, error) {
	call.Reserve = nil // tests compare the rest
	h.fetched = append(h.fetched, call)
	if h.reply == nil {
		return nil, "connection refused", nil
	}
	return h.reply, "", nil
}

// prelude is one line. show prints values so that their types and the contents of tables can be compared.
const prelude = `local function text(v) ` +
	`if v == ngx.null then return "null" elseif type(v) == "string" then return '"' .. v:gsub("[^ -~]", function(c) return "\\" .. c:byte() end) .. '"' ` +
	`elseif type(v) ~= "table" then return tostring(v) end ` +
	`local all = {} for k, item in pairs(v) do all[#all + 1] = tostring(k) .. "=" .. text(item) end table.sort(all) return "{" .. table.concat(all, ",") .. "}" end ` +
	`local function show(...) local n, all = select("#", ...), {} while n > 1 and select(n, ...) == nil do n = n - 1 end ` +
	`for i = 1, n do all[i] = text((select(i, ...))) end ngx.say(table.concat(all, " ")) end ` +
	`local function fails(...) return not pcall(...) end `

// functionSource makes an inline function of statements.
func functionSource(statements string) string {
	return prelude + "return function(conf, ctx) " + statements + "\nend"
}

func compile(t testing.TB, name, source string) *lua.Chunk {
	t.Helper()
	chunk, err := lua.Compile(name, source)
	if err != nil {
		t.Fatal(err)
	}
	return chunk
}

func inline(t testing.TB, phase Phase, sources ...string) *Plugin {
	t.Helper()
	code := Code{Name: "inline", Phases: []Phase{phase}}
	for _, source := range sources {
		code.Functions = append(code.Functions, compile(t, "inline", source))
	}
	p, err := testAPI().Prepare(code)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func newResponse() *Response { return &Response{Header: map[string][]string{}} }

// runIn runs statements that can use core, and returns the body of the answer or the error.
func runIn(t testing.TB, a *API, h *fakeHost, scope Scope, phase Phase, statements string) (string, error) {
	t.Helper()
	response := newResponse()
	p := inline(t, cmp.Or(phase, Access), functionSource(`local core = require "apisix.core" `+statements))
	_, err := a.Begin(h, scope, response).Run(p, p.phases[0])
	return strings.TrimSuffix(string(response.Body), "\n"), err
}
