package lua_test

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"testing"

	lua "github.com/yuin/gopher-lua"
)

const tokenNotes = "muster.jwt"

// worker is both scripts of jwt-auth in one worker of an Envoy.
type worker struct {
	*testing.T
	finder, verifier script
	// parsed counts the JSON texts that the scripts have read.
	parsed *int
}

func newWorker(t *testing.T) worker {
	w := worker{t, finder(t), verifier(t), new(int)}
	for _, s := range []script{w.finder, w.verifier} {
		s.SetGlobal("count", s.function(func() lua.LValue { *w.parsed++; return lua.LNil }))
		// The interpreter is slow, so long tokens are decoded in Go.
		s.SetGlobal("decoded", s.function(func() lua.LValue { return lua.LString(must(base64.RawURLEncoding.DecodeString(s.CheckString(1)))) }))
		if err := s.DoString(`local parse = json; function json(text) count(); return parse(text) end`); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

// send passes a token through both scripts. consumers stands for key-auth: it has ALGORITHM GRACE SECRET by key.
func (w worker) send(token string, place object, consumers map[string]string) (admitted bool) {
	w.Helper()
	place["header"] = "authorization"
	m := w.finder.run(w, "request", message{headers: headers{"authorization": {token}}, route: object{"place": place}})
	notes := object{}
	if asked, ok := m.noted[tokenNotes].(object); ok {
		notes[tokenNotes] = object{"ticket": must(strconv.Atoi(asked["ticket"].(string)))}
	}
	if consumer, found := consumers[strings.TrimPrefix(first(m.headers["x-muster-key"]), "Bearer  jwt/")]; found {
		m.headers["x-consumer-username"], m.noted = []string{"ann " + consumer}, notes
		m = w.verifier.run(w, "request", m)
		admitted = m.status() == "" && first(m.headers["x-consumer-username"]) == "ann"
		if said, _ := m.noted[tokenNotes].(object); said["valid"] == "true" {
			notes[tokenNotes].(object)["valid"] = true
		}
	}
	w.finder.run(w, "response", message{headers: headers{}, noted: notes})
	return admitted
}

func byKey() object { return object{"claim": "key"} }

func consumerOf(algorithm string) map[string]string {
	return map[string]string{"k": algorithm + " 0 " + signers()[algorithm].key}
}

// learn sends a valid token until both scripts remember it.
func (w worker) learn(token, algorithm string) {
	w.Helper()
	for range 2 {
		w.send(token, byKey(), consumerOf(algorithm))
	}
	if !w.remembers(token, algorithm) {
		w.Fatalf("%s: a repeated token is refused, or read again", algorithm)
	}
}

func (w worker) remembers(token, algorithm string) bool {
	before := *w.parsed
	return w.send(token, byKey(), consumerOf(algorithm)) && *w.parsed == before
}

func TestRemembered_TokenFailsWithItsTimeOrCredential(t *testing.T) {
	t.Parallel()
	for _, algorithm := range []string{"HS256", "RS256", "ES256", "EdDSA"} {
		w, key := newWorker(t), signers()[algorithm].key
		valid := token(algorithm, headerFor(algorithm), fmt.Sprintf(`{"key":"k","sub":"s","nbf":%d,"exp":%d}`, now, now+10))
		w.learn(valid, algorithm)
		for _, c := range []struct {
			name      string
			later     int
			place     object
			consumers map[string]string
			want      bool
		}{
			{"the last second", 9, byKey(), consumerOf(algorithm), true},
			{"expired", 10, byKey(), consumerOf(algorithm), false},
			{"a grace period", 10, byKey(), map[string]string{"k": algorithm + " 1 " + key}, true},
			{"the grace period removed", 10, byKey(), consumerOf(algorithm), false},
			{"a clock that was set back", -1, byKey(), consumerOf(algorithm), false},
			{"another secret", 0, byKey(), map[string]string{"k": algorithm + " 0 " + signers()["ES384"].key}, false},
			{"another algorithm", 0, byKey(), map[string]string{"k": "HS512 0 " + key}, false},
			{"another key", 0, byKey(), map[string]string{"s": algorithm + " 0 " + key}, false},
			{"no consumer", 0, byKey(), nil, false},
			{"a route that reads another claim", 0, object{"claim": "sub"}, consumerOf(algorithm), false},
			{"the consumer of that claim", 0, object{"claim": "sub"}, map[string]string{"s": algorithm + " 0 " + key}, true},
			{"as at first", 0, byKey(), consumerOf(algorithm), true},
		} {
			w.verifier.SetGlobal("now", lua.LNumber(now+c.later))
			if got := w.send(valid, c.place, c.consumers); got != c.want {
				t.Errorf("%s, %s: admitted is %t", algorithm, c.name, got)
			}
		}
	}
}

func TestRemembered_TokenStillNeedsTheRoutesClaims(t *testing.T) {
	t.Parallel()
	w, endless := newWorker(t), token("HS256", headerFor("HS256"), `{"key":"k"}`)
	w.learn(endless, "HS256")
	if w.send(endless, object{"claim": "key", "required": []string{"exp"}}, consumerOf("HS256")) {
		t.Error("a token without exp passes a route that requires it")
	}
}

func TestRemembered_OnlyValidTokensTakeTheBoundedMemory(t *testing.T) {
	t.Parallel()
	w := newWorker(t)
	const size, memory = 50_000, 4 << 20
	large := func(i int) string {
		return token("HS256", headerFor("HS256"), fmt.Sprintf(`{"key":"k","n":%d,"pad":%q}`, i, strings.Repeat("x", size*3/4)))
	}
	idle, busy := large(-1), large(-2)
	w.learn(idle, "HS256")
	w.learn(busy, "HS256")
	for i := range memory/size + 1 {
		forged := large(i)
		if w.send(forged[:strings.LastIndex(forged, ".")]+".AAAA", byKey(), consumerOf("HS256")) {
			t.Fatal("a forged token passes")
		}
	}
	if !w.remembers(idle, "HS256") {
		t.Fatal("invalid tokens have displaced a valid one")
	}
	for i := range memory/size + 1 {
		if !w.send(large(i), byKey(), consumerOf("HS256")) || !w.remembers(busy, "HS256") {
			t.Fatalf("token %d is refused, or has displaced one that is in use", i)
		}
	}
	before := *w.parsed
	w.send(idle, byKey(), consumerOf("HS256"))
	if *w.parsed != before+3 {
		t.Errorf("after %d bytes of other tokens, the scripts read %d parts of an idle one, want 3", memory, *w.parsed-before)
	}
}
