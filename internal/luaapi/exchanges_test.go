//go:build lua

package luaapi

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/testwait"
)

// These tests send the same requests through nginx, the gateway and Envoy, and compare whole exchanges.

const (
	largeBody     = 20 << 20
	streamedLines = 5
)

// bodyServer is an upstream. The last segment of a path names the kind of body.
type bodyServer struct {
	address string
	// received gets a value when the client has read a line of a stream. Only then does the next one follow.
	received chan struct{}
}

func startBodyServer(t *testing.T) *bodyServer {
	s := &bodyServer{received: make(chan struct{}, streamedLines)}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.address = server.Listener.Addr().String()
	return s
}

func (s *bodyServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("T-Up", "1")
	w.Header().Set("T-Hidden", "2")
	send := func(part []byte) {
		_, _ = w.Write(part)
		_ = http.NewResponseController(w).Flush()
	}
	line, size := []byte("card 4000-1234\n"), 0
	switch kind := path.Base(r.URL.Path); kind {
	case "empty":
	case "empty-chunked":
		send(nil)
		return
	case "no-content":
		w.WriteHeader(http.StatusNoContent)
		return
	case "chunked":
		send(line[:7])
		send(line[7:])
		return
	case "large-chunked":
		for range largeBody / 4096 {
			send(bytes.Repeat([]byte("abc 123\n"), 512))
		}
		return
	case "lines", "events":
		if kind == "events" {
			w.Header().Set("Content-Type", "text/event-stream")
		}
		for i := range streamedLines {
			send(fmt.Appendf(nil, "data: line %d\n\n", i))
			select {
			case <-s.received:
			case <-r.Context().Done():
				return
			}
		}
		return
	case "large":
		size = largeBody
	case "medium":
		size = 2 << 20
	default:
		size = len(line)
	}
	w.Header().Set("Content-Length", strconv.Itoa(size))
	_, _ = w.Write(bytes.Repeat(line, size/len(line)+1)[:size])
}

// exchange sends a request, and returns the transcript of its response. A long body is abridged.
func (s *bodyServer) exchange(t *testing.T, address, method, target, body string) string {
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+address+target, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Host, request.Close = "Example.com:8080", true
	request.Header = newHost("", "T-A: 1", "Cookie: a=1", "Content-Type: text/x").Header()
	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	var read []byte
	for lines := bufio.NewReader(response.Body); err == nil; {
		var line []byte
		line, err = lines.ReadBytes('\n')
		read = append(read, line...)
		if bytes.HasPrefix(bytes.ToLower(line), []byte("data: ")) {
			s.received <- struct{}{}
		}
	}
	if len(read) > 64<<10 {
		read = fmt.Appendf(nil, "%d bytes, %x, ending in %q", len(read), sha256.Sum256(read), read[len(read)-100:])
	}
	return transcript(&Response{response.StatusCode, response.Header, read}) + err.Error()
}

// compareExchanges checks that each data plane gives the transcript of nginx.
func compareExchanges(t *testing.T, nginx string, planes []dataPlane, exchange func(t *testing.T, address string) string) {
	want := exchange(t, nginx)
	if !strings.Contains(want, "$\nEOF") {
		t.Fatalf("nginx gave no complete response: %s", want)
	}
	for _, plane := range planes {
		if d := cmp.Diff(strings.Split(want, "\n"), strings.Split(exchange(t, plane.address), "\n")); d != "" {
			t.Errorf("-nginx +%s:\n%s", plane.name, d)
		}
	}
}

func TestExchanges_BodiesAreFilteredAsInNginx(t *testing.T) {
	const streams, held = "lines events", "empty empty-chunked no-content small chunked medium"
	const all = held + " large large-chunked " + streams
	filters := map[string]struct{ bodies, code string }{
		// Where a proxy splits other bodies depends on timing, and nginx also passes its flushes as empty parts.
		"parts": {"small " + streams, `ngx.arg[1] = ngx.arg[1] .. "<" .. #ngx.arg[1] .. " " .. tostring(ngx.arg[2]) .. ">\n"`},
		"count": {all, `local c = ngx.ctx c.bytes = (c.bytes or 0) + #ngx.arg[1]
			if ngx.arg[2] then ngx.arg[1] = c.bytes .. " bytes, and " .. #ngx.arg[1] .. " in the last part" end`},
		"upper":      {all, `if not ngx.arg[2] then ngx.arg[1] = ngx.arg[1]:upper() end`},
		"clear-last": {all, `if ngx.arg[2] then ngx.arg[1] = nil end`},
		"observe":    {all, `ngx.ctx.last = ngx.arg[1]`},
		// The upstream of a stream waits for ever after its first line.
		"replace": {all, `ngx.arg[1], ngx.arg[2] = "sorry", true`},
		"collect": {held, `local c = ngx.ctx c.parts = c.parts or {} table.insert(c.parts, ngx.arg[1]) ngx.arg[1] = nil
			if ngx.arg[2] then ngx.arg[1] = table.concat(c.parts):gsub("4000%-1234", "hidden") end`},
	}
	var routes []codeRoute
	for name, filter := range filters {
		routes = append(routes, codeRoute{
			name: name, code: map[Phase]string{HeaderFilter: `ngx.header.content_length = nil`, BodyFilter: filter.code}, directives: "proxy_buffering off;",
		})
	}
	routes = append(routes, codeRoute{name: "answer", code: map[Phase]string{Access: `ngx.print(("abc\n"):rep(2^20))`, BodyFilter: filters["upper"].code}})
	upstream := startBodyServer(t)
	nginx, planes := startNginx(t, upstream.address, routes), startMuster(t, upstream.address, routes)
	for target, method := range map[string]string{"/count/small": http.MethodHead, "/answer": http.MethodGet} {
		t.Run(method+target, func(t *testing.T) {
			compareExchanges(t, nginx, planes, func(t *testing.T, address string) string { return upstream.exchange(t, address, method, target, "") })
		})
	}
	for name, filter := range filters {
		for kind := range strings.FieldsSeq(filter.bodies) {
			t.Run(name+"/"+kind, func(t *testing.T) {
				compareExchanges(t, nginx, planes, func(t *testing.T, address string) string {
					return upstream.exchange(t, address, http.MethodGet, "/"+name+"/"+kind, "")
				})
			})
		}
	}
}

// noteVariables returns code that adds a line to ngx.ctx.notes for each variable in the reference.
func noteVariables() string {
	examples := strings.NewReplacer("arg_NAME", "arg_x", "cookie_NAME", "cookie_a", "sent_http_NAME", "sent_http_t_up sent_http_t_own",
		"upstream_http_NAME", "upstream_http_t_up upstream_http_t_own upstream_http_t_hidden", "http_NAME", "http_t_a")
	// APISIX has method only in ctx.var.
	names := examples.Replace(strings.Join(slices.DeleteFunc(listedVariables(), func(name string) bool { return name == "method" }), " "))
	return `local varies = {msec = 1, request_id = 1, request_time = 1, server_port = 1, time_iso8601 = 1, time_local = 1}
		for name in ("` + names + `"):gmatch("%S+") do
			local value = ngx.var[name]
			if varies[name] and value then value = value:gsub("%w+", "0") end
			ngx.ctx.notes = (ngx.ctx.notes or "") .. ngx.get_phase() .. " " .. name .. " " .. text(value) .. "\n"
		end `
}

func TestExchanges_VariablesAreThoseOfNginx(t *testing.T) {
	// In nginx, code at the end of rewrite does what APISIX's proxy-rewrite would.
	const apisixRewrite = `local uri = ngx.escape_uri((ngx.re.sub(ngx.var.uri, "^/[^/]*/(.*)", "/new/$1")), 0) .. %q
		ngx.req.set_uri(uri) ngx.req.set_method(ngx.HTTP_PUT)
		ngx.var.upstream_uri = uri .. (ngx.var.args and (uri:find("?", 1, true) and "&" or "?") .. ngx.var.args or "")`
	note := noteVariables()
	route := func(name, inRewrite, inNginx string, plugins jsonObject) codeRoute {
		return codeRoute{
			name: name, plugins: plugins, nginxRewrite: inNginx,
			code: map[Phase]string{
				Rewrite: `ngx.req.read_body() ` + note + inRewrite, Access: note,
				HeaderFilter: `ngx.header.content_length = nil ngx.header["T-Own"] = "3" ngx.header["T-Hidden"] = nil ` + note,
				BodyFilter:   `if ngx.arg[2] then ` + note + ` end`, Log: note + `ngx.shared.dict:set("notes", ngx.ctx.notes)`,
			},
			// APISIX adds these.
			directives: fmt.Sprintf(`set $route_id case-%[1]s; set $route_name name-%[1]s; set $upstream_uri "";`, name),
		}
	}
	rewriteTo := func(replacement string) jsonObject {
		return jsonObject{"proxy-rewrite": jsonObject{"regex_uri": []string{"^/[^/]*/(.*)", replacement}, "method": "PUT"}}
	}
	routes := []codeRoute{
		route("plain", "", "", nil),
		route("set-uri", `ngx.req.set_uri("/new/c d") ngx.req.set_uri_args("x=new")`, "", nil),
		route("proxy-rewrite", "", fmt.Sprintf(apisixRewrite, ""), rewriteTo("/new/$1")),
		route("proxy-rewrite-query", "", fmt.Sprintf(apisixRewrite, "?y=2"), rewriteTo("/new/$1?y=2")),
		route("answer", `ngx.status = 403 ngx.say("no") ngx.exit(403)`, "", nil),
	}
	notes := codeRoute{name: "notes", code: map[Phase]string{Access: `ngx.print(ngx.shared.dict:get("notes") or "") ngx.shared.dict:delete("notes")`}}
	upstream, all := startBodyServer(t), append(slices.Clip(routes), notes)
	nginx, planes := startNginx(t, upstream.address, all), startMuster(t, upstream.address, all)
	for _, r := range routes {
		for method, request := range map[string]struct{ target, body string }{http.MethodGet: {"/a", ""}, http.MethodPost: {"/a%20b/%C3%A9?x=1%202", "b"}} {
			t.Run(r.name+"/"+method, func(t *testing.T) {
				compareExchanges(t, nginx, planes, func(t *testing.T, address string) string {
					response, noted := upstream.exchange(t, address, method, "/"+r.name+request.target, request.body), ""
					testwait.Until(t, "the log phase has run", func() bool {
						noted = upstream.exchange(t, address, http.MethodGet, "/notes", "")
						return strings.Contains(noted, "log uri")
					})
					return response + "\n" + noted
				})
			})
		}
	}
}
