package lua_test

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	lua "github.com/yuin/gopher-lua"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/jwtauth"
)

func encoded[T string | []byte](text T) string {
	return base64.RawURLEncoding.EncodeToString([]byte(text))
}

// signer signs as RFC 7518 says, without go-jose.
type signer struct {
	key  string // as the shards have it
	sign func(input string) []byte
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var signers = sync.OnceValue(func() map[string]signer {
	public := func(key crypto.Signer) string { return encoded(must(x509.MarshalPKIXPublicKey(key.Public()))) }
	rsaKey, edKey := must(rsa.GenerateKey(rand.Reader, 1280)), ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	all := map[string]signer{"EdDSA": {public(edKey), func(input string) []byte { return ed25519.Sign(edKey, []byte(input)) }}}
	for hash, curve := range map[crypto.Hash]elliptic.Curve{crypto.SHA256: elliptic.P256(), crypto.SHA384: elliptic.P384(), crypto.SHA512: elliptic.P521()} {
		size, ecKey := strconv.Itoa(8*hash.Size()), must(ecdsa.GenerateKey(curve, rand.Reader))
		sum := func(input string) []byte {
			h := hash.New()
			h.Write([]byte(input))
			return h.Sum(nil)
		}
		all["HS"+size] = signer{encoded("short"), func(input string) []byte {
			mac := hmac.New(hash.New, []byte("short"))
			mac.Write([]byte(input))
			return mac.Sum(nil)
		}}
		all["RS"+size] = signer{public(rsaKey), func(input string) []byte { return must(rsa.SignPKCS1v15(nil, rsaKey, hash, sum(input))) }}
		all["PS"+size] = signer{public(rsaKey), func(input string) []byte { return must(rsa.SignPSS(rand.Reader, rsaKey, hash, sum(input), nil)) }}
		all["ES"+size] = signer{public(ecKey), func(input string) []byte {
			r, s, err := ecdsa.Sign(rand.Reader, ecKey, sum(input))
			half := (curve.Params().BitSize + 7) / 8
			return append(must(r, err).FillBytes(make([]byte, half)), s.FillBytes(make([]byte, half))...)
		}}
	}
	return all
})

func token(algorithm, header, claims string) string {
	input := encoded(header) + "." + encoded(claims)
	return input + "." + encoded(signers()[algorithm].sign(input))
}

func headerFor(algorithm string) string { return `{"alg":"` + algorithm + `"}` }

// verifier loads the script jwt-signature as Envoys get it, with an agent.
func verifier(t *testing.T) script {
	s := load(t, "jwt_signature.lua", "sha256.lua", "jwt_base64.lua", "json.lua", "envoy/memory.lua", "envoy/remembered_signatures.lua").withFastHMAC()
	s.SetGlobal("call", s.NewFunction(func(*lua.LState) int {
		h := headersOf(s.Get(2))
		s.Push(s.NewTable())
		if jwtauth.Signed(first(h["token"]), first(h["algorithm"]), first(h["key"])) {
			s.Push(lua.LString("\x00\x00\x00\x00\x02\x08\x01"))
		} else {
			s.Push(lua.LString("\x00\x00\x00\x00\x00"))
		}
		return 2
	}))
	return s
}

func signedRequest(token, algorithm string, grace int) message {
	entry := strings.Join([]string{"ann", algorithm, strconv.Itoa(grace), signers()[algorithm].key}, " ")
	return message{headers: headers{"x-muster-token": {token}, "x-consumer-username": {entry}}}
}

// checkToken checks that both the script and the Go code admit a token, or that neither does.
func (s script) checkToken(t rapid.TB, want bool, token, algorithm string, grace int) {
	t.Helper()
	status, consumer := "401", ""
	if want {
		status, consumer = "", "ann"
	}
	for range 2 { // the second time from memory
		got := s.run(t, "request", signedRequest(token, algorithm, grace))
		if got.status() != status || first(got.headers["x-consumer-username"]) != consumer || got.headers["x-muster-token"] != nil {
			t.Fatalf("%s %s: the script gives %q and %v, want admitted = %v", algorithm, token, got.status(), got.headers, want)
		}
	}
	if (jwtauth.Signed(token, algorithm, signers()[algorithm].key) && jwtauth.Timely(jwtauth.Claims(token), now, float64(grace))) != want {
		t.Fatalf("%s %s: package jwtauth differs from admitted = %v", algorithm, token, want)
	}
}

func TestSignature_OnlyTheConsumersAlgorithmAndKeyPass(t *testing.T) {
	t.Parallel()
	s := verifier(t)
	for algorithm := range signers() {
		for other := range signers() {
			if other != "HS256" && other[:2] != algorithm[:2] && other[2:] != algorithm[2:] {
				continue
			}
			s.checkToken(t, other == algorithm, token(other, headerFor(other), `{}`), algorithm, 0)
			s.checkToken(t, other == algorithm, token(other, headerFor(algorithm), `{}`), algorithm, 0)
		}
		for _, header := range []string{headerFor("none"), `{}`, `[]`, `null`, `{"x":` + headerFor(algorithm) + `}`, `{"crit":["x"],"x":1,` + headerFor(algorithm)[1:]} {
			s.checkToken(t, false, token(algorithm, header, `{}`), algorithm, 0)
		}
	}
}

func TestSignature_ToleratesUnusualHeaders(t *testing.T) {
	t.Parallel()
	s := verifier(t)
	for _, algorithm := range []string{"HS256", "RS256"} {
		for _, field := range []string{`"kid":1`, `"x5c":["-----BEGIN PUBLIC KEY-----\n"]`, `"alg":"none"`} {
			valid := token(algorithm, "{"+field+","+headerFor(algorithm)[1:], `{}`)
			s.checkToken(t, true, valid, algorithm, 0)
			s.checkToken(t, false, strings.Replace(valid, "."+encoded(`{}`)+".", "."+encoded(`{ }`)+".", 1), algorithm, 0)
		}
	}
}

func TestSignature_AnyChangeIsRefused(t *testing.T) {
	t.Parallel()
	s := verifier(t)
	rapid.Check(t, func(t *rapid.T) {
		algorithm := oneOf(t, "algorithm", slices.Sorted(maps.Keys(signers()))...)
		valid := token(algorithm, headerFor(algorithm), `{"key":"k1"}`)
		s.checkToken(t, true, valid, algorithm, 0)
		at := len(valid) - rapid.IntRange(0, len(valid)).Draw(t, "from the end")
		changed := valid[:at] + rapid.StringMatching(`[A-Za-z0-9_.= -]?`).Draw(t, "piece") + valid[min(at+rapid.IntRange(0, 1).Draw(t, "replaced"), len(valid)):]
		s.checkToken(t, changed == valid, changed, algorithm, 0)
	})
}

func TestSignature_Times(t *testing.T) {
	t.Parallel()
	s := verifier(t)
	rapid.Check(t, func(t *rapid.T) {
		grace := oneOf(t, "grace", 0, 2)
		claims, want := `{"plan":{"exp":4e9,"nbf":0},"note":"\"exp\":4000000000"`, true
		for _, name := range []string{"exp", "nbf"} {
			offset := rapid.IntRange(-3, 3).Draw(t, "offset")
			number := strconv.Itoa(now + offset)
			timely := (name == "exp" && offset > -grace) || (name == "nbf" && offset <= grace)
			switch oneOf(t, name, "number", "exponent", "repeated", "missing", "other") {
			case "number":
				claims += `,"` + name + `":` + number
			case "exponent":
				claims += `, "` + strings.NewReplacer("x", `\u0078`, "b", `\u0062`).Replace(name) + `" : ` + number[:1] + "." + number[1:] + "E9"
			case "repeated":
				claims += `,"` + name + `":` + oneOf(t, "earlier", "0", "4e9") + `,"` + name + `":` + number
			case "missing":
				claims, timely = claims+`,"`+strings.ToUpper(name)+`":`+number, true
			case "other":
				claims, timely = claims+`,"`+name+`":`+oneOf(t, "value", `"`+number+`"`, "null", "false", "true", "["+number+"]"), false
			}
			want = want && timely
		}
		s.checkToken(t, want, token("HS256", headerFor("HS256"), claims+"}"), "HS256", grace)
	})
}

func TestSignature_DepthOfClaims(t *testing.T) {
	t.Parallel()
	s := verifier(t)
	for _, depth := range []int{999, 1000} {
		s.checkToken(t, depth < 1000, token("RS256", headerFor("RS256"), `{"a":`+strings.Repeat("[", depth)+strings.Repeat("]", depth)+"}"), "RS256", 0)
	}
}

func TestSignature_WithoutAnAgent(t *testing.T) {
	t.Parallel()
	s := verifier(t)
	for _, agent := range []string{`error("no cluster")`, `return {[":status"] = "503"}, "upstream connect error"`, `return {["grpc-status"] = "12"}`} {
		if err := s.DoString("function call() " + agent + " end"); err != nil {
			t.Fatal(err)
		}
		for algorithm := range signers() {
			want := ""
			if slices.Contains([]string{"HS384", "HS512", "PS256", "PS384", "PS512", "EdDSA"}, algorithm) {
				want = "503"
			}
			if got := s.run(t, "request", signedRequest(token(algorithm, headerFor(algorithm), `{}`), algorithm, 0)); got.status() != want {
				t.Errorf("%s, %s: status %q, want %q", agent, algorithm, got.status(), want)
			}
		}
	}
}

// finder loads the script jwt-token as Envoys get it.
func finder(t *testing.T) script {
	return load(t, "jwt_token.lua", "jwt_base64.lua", "json.lua", "cookie.lua", "envoy/memory.lua", "envoy/remembered_keys.lua")
}

func TestToken_NamesTheKeyInItsClaim(t *testing.T) {
	t.Parallel()
	s := finder(t)
	rapid.Check(t, func(t *rapid.T) {
		value := cmp.Or(oneOf(t, "value", "", `"k"`, `"https:\/\/k"`, `"k\r\nx: y"`, `"k\u0000"`), jsonText(t, 1))
		claims := oneOf(t, "before", `{`, `{"t":{"key":"x"},`, `{"key":"x",`, `[{`) + `"key":` + value + oneOf(t, "after", `}`, `,"Key":"x"}`, `}]`, `,"exp":1}`, `,"t":{"exp":1}}`)
		required := oneOf(t, "required", nil, []string{"exp"})
		token := encoded(`{}`) + "." + encoded(claims) + ".AA"
		request := message{route: object{"place": object{"header": "authorization", "query": "jwt", "cookie": "jwt", "claim": "key", "hide": true, "required": required}}}
		request.headers = oneOf(t, "place",
			headers{":path": {"/?jwt=x"}, "authorization": {oneOf(t, "scheme", "", "Bearer ", "bearer ", "BEARER ") + token}, "cookie": {"a=b"}},
			headers{":path": {"/?xjwt=x&j%77t=" + strings.ReplaceAll(token, ".", "%2E") + oneOf(t, "repeated", "", "&jwt=x")}, "cookie": {"a=b"}},
			headers{":path": {"/jwt=x"}, "cookie": {"a=b", "jwt=" + token + "; jwt=x"}},
		)
		want := ""
		if key, ok := jwtauth.Claims(token)["key"].(string); ok && !strings.ContainsFunc(key, func(r rune) bool { return r < ' ' || r == 0x7f }) {
			want = "Bearer  jwt/" + key
		}
		if (required != nil && jwtauth.Claims(token)["exp"] == nil) || strings.HasSuffix(first(request.headers[":path"]), "&jwt=x") {
			want = ""
		}
		got := s.run(t, "request", request).headers
		if first(got["x-muster-key"]) != want || (want != "" && first(got["x-muster-token"]) != token) || !slices.Equal(got["cookie"], []string{"a=b"}) {
			t.Fatalf("claims %s: headers %q, want the key %q", claims, got, want)
		}
	})
}
