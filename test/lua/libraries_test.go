package lua_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	lua "github.com/yuin/gopher-lua"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/catalog"
)

func TestHMAC_AtAllLengths(t *testing.T) {
	t.Parallel()
	s, random := load(t, "sha256.lua"), rand.NewChaCha8([32]byte{})
	for n := range 201 {
		key, text := make([]byte, n), make([]byte, 200-n)
		_, _ = random.Read(key) // never fails
		_, _ = random.Read(text)
		want := hmac.New(sha256.New, key)
		want.Write(text)
		if got, err := s.call("hmac", string(key), string(text)); err != nil || got.String() != string(want.Sum(nil)) {
			t.Errorf("a key of %d bytes and a text of %d: %x, %v", len(key), len(text), got.String(), err)
		}
	}
}

// withFastHMAC replaces the script's hmac, which TestHMAC_AtAllLengths checks, by Go's.
func (s script) withFastHMAC() script {
	s.SetGlobal("hmac", s.function(func() lua.LValue {
		mac := hmac.New(sha256.New, []byte(s.CheckString(1)))
		mac.Write([]byte(s.CheckString(2)))
		return lua.LString(mac.Sum(nil))
	}))
	return s
}

func TestEqual(t *testing.T) {
	t.Parallel()
	s := load(t, "sha256.lua")
	rapid.Check(t, func(t *rapid.T) {
		a := textOf("\x00", "a", "\xff").Draw(t, "a")
		b := a[:rapid.IntRange(0, len(a)).Draw(t, "common")] + oneOf(t, "rest", "", "\x00", "a")
		if got, err := s.call("equal", a, b); err != nil || got != lua.LBool(a == b) {
			t.Fatalf("equal(%q, %q) = %v, %v", a, b, got, err)
		}
	})
}

func TestBase64(t *testing.T) {
	t.Parallel()
	s := load(t, "jwt_base64.lua")
	rapid.Check(t, func(t *rapid.T) {
		valid := base64.RawURLEncoding.EncodeToString(rapid.SliceOf(rapid.Byte()).Draw(t, "bytes"))
		for _, text := range []string{valid, valid + rapid.StringMatching(`[AQgwBz9_=+/ -]{1,3}`).Draw(t, "more")} {
			want, refused := base64.RawURLEncoding.Strict().DecodeString(text)
			if got, err := s.call("decoded", text); (err != nil) != (refused != nil) || (err == nil && got.String() != string(want)) {
				t.Fatalf("decoded(%q) = %q, %v; want %q, %v", text, got, err, want, refused)
			}
		}
	})
}

func TestCookie(t *testing.T) {
	t.Parallel()
	s := load(t, "cookie.lua")
	if err := s.DoString(`function find(lines) return cookie(handle({headers = {cookie = lines}, calls = {}}):headers(), "a") end`); err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, func(t *rapid.T) {
		lines := rapid.SliceOfN(textOf("a=", "a", "b", "=", ";", "; ", " ", "\t", `"`, ","), 0, 3).Draw(t, "lines")
		want, found := catalog.Cookie(lines, "a")
		if got, err := s.call("find", lines); err != nil || (got != lua.LNil) != found || (found && got.String() != want) {
			t.Fatalf("cookie = %q, %v; want %q, %v", got, err, want, found)
		}
	})
}

// same reports whether the script has decoded what encoding/json has.
func (s script) same(got lua.LValue, want any) bool {
	fields := map[lua.LValue]any{}
	switch want := want.(type) {
	case nil:
		return got == s.GetGlobal("null")
	case float64:
		return got == lua.LNumber(want)
	case []any:
		for i, item := range want {
			fields[lua.LNumber(i+1)] = item
		}
	case object:
		for name, item := range want {
			fields[lua.LString(name)] = item
		}
	default:
		return got == s.value(want)
	}
	table, ok := got.(*lua.LTable)
	left := len(fields)
	each(got, func(string, lua.LValue) { left-- })
	for key, item := range fields {
		ok = ok && s.same(table.RawGet(key), item)
	}
	return ok && left == 0 && got != s.GetGlobal("null")
}

func (s script) checkJSON(t rapid.TB, text string) {
	t.Helper()
	var want any
	refused := json.Unmarshal([]byte(text), &want)
	// encoding/json replaces bytes that are not UTF-8; the script keeps them.
	if got, err := s.call("json", text); (err != nil) != (refused != nil) || (err == nil && utf8.ValidString(text) && !s.same(got, want)) {
		t.Fatalf("json(%q) = %v, %v; want %v, %v", text, got, err, want, refused)
	}
}

func FuzzJSON(f *testing.F) {
	for _, text := range []string{
		``, ` `, `{}`, `[]`, ` [ ] `, `null`, `true`, `false`, `nul`, `nullx`, `True`, `1 2`, `{} x`, "{}\x00", "\ufeff{}", "\f1",
		`{"a":1,"a":2}`, `{"a":1,"\u0061":null}`, `{"a":{"a":1},"b":[{"a":false}]}`, `[false,null,false,1]`, `{"":0}`,
		`{"a":1,}`, `[1,]`, `[,1]`, `{,}`, `{"a"}`, `{"a":}`, `{a:1}`, `{1:1}`, `[1}`, `{"a":1]`, `[`, `{"a":1`, `{"a" 1}`, `[1 2]`, `[/**/]`,
		`0`, `-0`, `-`, `01`, `-01`, `1.`, `.1`, `1.e1`, `1e`, `1e+`, `+1`, `0x10`, `4.0E9`, `4e9`, `1E-2`, `1e400`, `-1e400`, `1e-400`, `- 1`, `1 .5`, `NaN`, `inf`,
		`12345678901234567890123`, `""`, `"`, `"a`, `"\`, `"\"`, `"\\"`, `"\/\b\f\n\r\t\""`, `"\a"`, `"\u12"`, `"\U0041"`, "\"\n\"", "\"\x00\"", "\"\x1f\"", "\"\x7f\"", `'a'`,
		`"\u0000\u007f\u0080\u07ff\u0800\uFFFF"`, `"\ud83d\ude00\uDBFF\uDFFF\ud800\udc00"`, `"\ud83d"`, `"\ude00\ud83d"`, `"\ud83d\u0041"`, `"\ud83d\ud83d\ude00"`, `"é😀"`, "\"\xff\"",
	} {
		f.Add(text)
	}
	s := load(f, "json.lua")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Count(text, "[")+strings.Count(text, "{") <= 1000 {
			s.checkJSON(t, text)
		}
	})
}

// jsonText draws valid JSON, with few names so that they repeat.
func jsonText(t *rapid.T, depth int) string {
	space := func() string { return oneOf(t, "space", "", "", " ", "\t\r\n") }
	var items []string
	switch kind := rapid.IntRange(0, 2+2*min(depth, 1)).Draw(t, "kind"); kind {
	case 0:
		return rapid.StringMatching(`true|false|null|-?(0|[1-9][0-9]{0,12})(\.[0-9]{1,3})?([eE][+-]?[0-9]{1,2})?`).Draw(t, "scalar")
	case 1, 2:
		return rapid.StringMatching(`"([a-c{}:,é]|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4}|\\ud[89c][0-9a-f]{2}){0,6}"`).Draw(t, "string")
	default:
		for range rapid.IntRange(0, 4).Draw(t, "items") {
			item := space() + jsonText(t, depth-1) + space()
			if kind == 4 {
				item = space() + oneOf(t, "name", `"a"`, `"\u0061"`, `"A"`, `"1"`, `"\"a\":"`) + space() + ":" + item
			}
			items = append(items, item)
		}
		return "[{"[kind-3:kind-2] + space() + strings.Join(items, ",") + "]}"[kind-3:kind-2]
	}
}

func TestJSON_ValidAndDamagedTexts(t *testing.T) {
	t.Parallel()
	s := load(t, "json.lua")
	rapid.Check(t, func(t *rapid.T) {
		text := jsonText(t, 3)
		s.checkJSON(t, text)
		for range 5 {
			at := rapid.IntRange(0, len(text)-1).Draw(t, "at")
			piece := oneOf(t, "piece", "", `"`, `\`, ",", ":", "]", "}", "[", "{", "0", "-", ".", "e", " ", "\x01")
			s.checkJSON(t, text[:at]+piece+text[at+rapid.IntRange(0, 1).Draw(t, "replaced"):])
		}
	})
}

func TestJSON_Depth(t *testing.T) {
	t.Parallel()
	s := load(t, "json.lua")
	for depth, fine := range map[int]bool{1000: true, 1001: false, 30000: false} {
		t.Run(strconv.Itoa(depth), func(t *testing.T) {
			_, err := s.call("json", `{"a":`+strings.Repeat("[", depth-1)+strings.Repeat("]", depth-1)+"}")
			if (err == nil) != fine || (err != nil && !strings.Contains(err.Error(), "assertion")) {
				t.Errorf("error = %v", err)
			}
		})
	}
}
