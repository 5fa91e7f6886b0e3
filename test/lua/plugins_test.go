package lua_test

import (
	"encoding/base64"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	lua "github.com/yuin/gopher-lua"
	"pgregory.net/rapid"
)

func TestCSRF_OnlyAnUnchangedTokenPassesWhileItIsYoungEnough(t *testing.T) {
	t.Parallel()
	s := load(t, "csrf.lua", "sha256.lua", "cookie.lua").withFastHMAC()
	rapid.Check(t, func(t *rapid.T) {
		send := func(method, key string, seconds, at int, h headers) message {
			s.SetGlobal("now", lua.LNumber(at))
			h[":method"], h["x-muster-csrf"] = []string{method}, []string{key}
			return s.run(t, "request", message{headers: h, route: object{"name": "T", "expires": seconds}})
		}
		issued := s.run(t, "response", message{noted: send("GET", "key", oneOf(t, "lifetime", 0, 5, 100), now, headers{}).noted})
		cookie, _, _ := strings.Cut(first(issued.headers["set-cookie"]), ";")
		token, key := strings.TrimPrefix(cookie, "T="), "key"
		seconds, age := oneOf(t, "lifetime at the route", 0, 5), oneOf(t, "age", 0, 4, 5, 50)
		at := rapid.IntRange(0, len(token)-1).Draw(t, "at")
		other := token[:at] + oneOf(t, "piece", "", "x", "00") + token[at+1:]
		h := headers{"t": {token}, "cookie": {"a=b; T=" + token}}
		fault := oneOf(t, "fault", "", "", "key", "header", "no header", "no cookie", "both")
		switch fault {
		case "key":
			key = "another"
		case "header":
			h["t"] = []string{other}
		case "no header":
			delete(h, "t")
		case "no cookie":
			delete(h, "cookie")
		case "both":
			h = headers{"t": {other}, "cookie": {"T=" + other}}
		}
		got := send("POST", key, seconds, now+age, h)
		if want := fault == "" && (seconds == 0 || age < seconds); (got.status() == "") != want || got.headers["x-muster-csrf"] != nil {
			t.Fatalf("status %q and headers %q, want admitted = %v", got.status(), got.headers, want)
		}
	})
}

func TestHideKeys_LeavesTheRestOfTheQuery(t *testing.T) {
	t.Parallel()
	s := load(t, "key_auth_hide.lua")
	rapid.Check(t, func(t *rapid.T) {
		query := textOf("key", "k%65y", "=", "&", "&", "%26", "a", "?", "%3D").Draw(t, "query")
		kept := slices.DeleteFunc(strings.Split(query, "&"), func(part string) bool {
			name, _, _ := strings.Cut(part, "=")
			return must(url.PathUnescape(name)) == "key"
		})
		want := "/key"
		if len(kept) > 0 {
			want += "?" + strings.Join(kept, "&")
		}
		got := s.run(t, "request", message{headers: headers{":path": {"/key?" + query}, "x-muster-hide": {"apikey/key"}, "apikey": {"a", "b"}}})
		if first(got.headers[":path"]) != want || len(got.headers) != 1 {
			t.Fatalf("headers %q, want only the path %q", got.headers, want)
		}
	})
}

func TestForwardAuth_OnlyTheServiceAdmitsAndVouches(t *testing.T) {
	t.Parallel()
	s := load(t, "forward_auth.lua")
	if err := s.DoString(`function call() return assert(answer), "no" end`); err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, func(t *rapid.T) {
		status, optional := oneOf(t, "status", "error", "none", "200", "204", "302", "401", "500"), rapid.Bool().Draw(t, "optional")
		role := oneOf(t, "role", nil, []string{"guest"}, []string{"a", "b"})
		var answer any = object{":status": status, "x-envoy-upstream-service-time": "1", "x-role": role}
		want := status
		switch {
		case status == "error":
			answer, want = nil, "500"
		case status == "none" && optional:
			answer, want = object{":status": "503"}, ""
		case status == "none":
			answer, want = object{":status": "503"}, "403"
		case status[0] == '2':
			want = ""
		}
		s.SetGlobal("answer", s.value(answer))
		got := s.run(t, "request", message{
			headers: headers{":method": {"POST"}, ":path": {"/a?b"}, "x-role": {"admin"}, "x-asked": {"1"}, "x-other": {"2"}},
			route: object{"service": object{
				"cluster": "c", "path": "/", "host": "h", "timeout": 1, "optional": optional, "failed": "403",
				"request": []string{"x-asked"}, "upstream": []string{"x-role"}, "client": []string{},
			}},
		})
		if got.status() != want || (status[0] == '2' && !slices.Equal(got.headers["x-role"], role)) {
			t.Fatalf("status %q and role %q, want %q and %q", got.status(), got.headers["x-role"], want, role)
		}
		if asked := got.calls[0]; first(asked["x-forwarded-uri"]) != "/a?b" || asked["x-asked"] == nil || asked["x-other"] != nil {
			t.Fatalf("the service got %q", asked)
		}
	})
}

func chunks(least int) *rapid.Generator[[]string] {
	return rapid.SliceOfN(rapid.StringN(0, 5, -1), least, 4)
}

func TestLimitText_ReplacesTheBody(t *testing.T) {
	t.Parallel()
	s := load(t, "limit_text.lua")
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.StringMatching(`[ -~é]+`).Draw(t, "text")
		got := s.run(t, "response", message{headers: headers{"x-muster-text": {text}}, body: chunks(1).Draw(t, "body")})
		if strings.Join(got.body, "") != text || first(got.headers["content-length"]) != strconv.Itoa(len(text)) || len(got.headers) != 1 {
			t.Fatalf("body %q and headers %q", got.body, got.headers)
		}
	})
}

func TestResponses_GiveAnyBytesWithTheirLength(t *testing.T) {
	t.Parallel()
	s := load(t, "responses.lua")
	rapid.Check(t, func(t *rapid.T) {
		body := rapid.SliceOf(rapid.Byte()).Draw(t, "body")
		var points []rune
		for _, b := range body {
			points = append(points, rune(b))
		}
		status, method := oneOf(t, "status", "200", "204", "304", "404"), oneOf(t, "method", "GET", "HEAD")
		got := s.run(t, "response", message{
			headers: headers{":status": {"500"}, "x-muster-method": {method}, "etag": {"a"}, "content-length": {"99"}}, body: chunks(0).Draw(t, "old"),
			route: object{"body": string(points)}, rule: object{"status": status, "body": "of the rule"},
		})
		want, length := string(body), strconv.Itoa(len(body))
		if status == "204" || status == "304" {
			want, length = "", ""
		} else if method == "HEAD" {
			want = ""
		}
		if h := got.headers; strings.Join(got.body, "") != want || first(h["content-length"]) != length || first(h[":status"]) != status || h["etag"] != nil {
			t.Fatalf("body %q and headers %q, want %q of length %q", got.body, h, want, length)
		}
	})
}

func TestLoggers_NoteTheMostThatALoggerWants(t *testing.T) {
	t.Parallel()
	s := load(t, "loggers.lua")
	rapid.Check(t, func(t *rapid.T) {
		phase, body := oneOf(t, "phase", "request", "response"), chunks(0).Draw(t, "body")
		ofRoute, ofRule := rapid.IntRange(0, 20).Draw(t, "route"), rapid.IntRange(0, 20).Draw(t, "rule")
		got := s.run(t, phase, message{
			headers: headers{"a": {"1", "\xff"}}, body: body,
			route: object{"http-logger": object{"id": "r", phase + "_body": ofRoute}}, rule: object{"syslog": object{"id": "g", phase + "_body": ofRule}},
		})
		note := func(key string) string {
			text, _ := got.noted["muster.logs"].(object)[key].(string)
			return string(must(base64.StdEncoding.DecodeString(text)))
		}
		whole := strings.Join(body, "")
		if note(phase) != "a\n1\na\n\xff" || note(phase+"_body") != whole[:min(len(whole), max(ofRoute, ofRule))] || !slices.Equal(got.body, body) {
			t.Fatalf("noted %q and %q of %q", note(phase), note(phase+"_body"), got.body)
		}
	})
}
