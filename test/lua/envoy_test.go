// Package lua_test runs the compiler's Lua scripts in an interpreter, and compares them with Go's
// libraries and with models. The behaviour cases run them in real Envoys.
package lua_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"math"
	"math/bits"
	"os"
	"regexp"
	"strconv"
	"testing"

	lua "github.com/yuin/gopher-lua"
	"pgregory.net/rapid"
)

// now is what os.time returns, unless a test sets the global now.
const now = 1_700_000_000

// envoyAPI imitates the handle that Envoy gives a script. It works on a table with the fields of message.
const envoyAPI = `
function os.time() return now end

local function settings(all) return setmetatable(all or {}, {__index = {get = function(self, name) return rawget(self, name) end}}) end

local function headers_of(m)
  local h, calls = {}, #m.calls
  local function lines(name)
    assert(calls == #m.calls, "the handle is from before a call")
    return m.headers[name] or {}
  end
  function h:get(name) return lines(name)[1] and table.concat(lines(name), ",") end
  function h:getNumValues(name) return #lines(name) end
  function h:getAtIndex(name, i) return lines(name)[i + 1] end
  function h:remove(name) lines(name); m.headers[name] = nil end
  function h:add(name, value)
    if value:find("[%z\r\n]") then m.fatal = "an invalid value of " .. name end
    m.headers[name] = lines(name)
    table.insert(m.headers[name], value)
  end
  function h:replace(name, value) h:remove(name); h:add(name, value) end
  return setmetatable(h, {__lines = m.headers})
end

local plain_pairs = pairs
function pairs(t)
  local lines = getmetatable(t) and getmetatable(t).__lines
  if not lines then return plain_pairs(t) end
  local flat, i = {}, -1
  for name, values in plain_pairs(lines) do
    for _, value in ipairs(values) do flat[#flat + 1] = name; flat[#flat + 1] = value end
  end
  return function() i = i + 2; return flat[i], flat[i + 1] end
end

function handle(m)
  local function chunk(i)
    return {
      length = function() return #m.body[i] end,
      getBytes = function(_, from, n) return m.body[i]:sub(from + 1, from + n) end,
      setBytes = function(_, bytes) m.body[i] = bytes end,
    }
  end
  local dynamic = {
    set = function(_, filter, key, value) m.noted[filter] = m.noted[filter] or {}; m.noted[filter][key] = value end,
    get = function(_, filter) return m.noted[filter] end,
  }
  return {
    headers = function() return headers_of(m) end,
    metadata = function() return settings(m.route) end,
    filterContext = function() return settings(m.rule) end,
    streamInfo = function()
      return {dynamicMetadata = function() return dynamic end, downstreamRemoteAddress = function() return "192.0.2.1:1234" end}
    end,
    bodyChunks = function()
      local i = 0
      return function() i = i + 1; return m.body[i] and chunk(i) end
    end,
    body = function() m.body[1] = m.body[1] or ""; return chunk(1) end,
    respond = function(_, headers, body) m.response, m.body = headers, {body} end,
    httpCall = function(_, cluster, headers)
      m.calls[#m.calls + 1] = headers
      return call(cluster, headers)
    end,
    logErr = function() end,
    base64Escape = function(_, text) return base64(text) end,
    importPublicKey = function(_, der) return {get = function() return der end} end,
    verifySignature = function(_, hash, der, signature, _, text) return verify(hash, der, signature, text) end,
  }
end
`

// script is an interpreter with a script in it.
type script struct{ *lua.LState }

// load runs files of the compiler as one script.
func load(t testing.TB, files ...string) script {
	t.Helper()
	s := script{lua.NewState(lua.Options{CallStackSize: 1100, RegistrySize: 1 << 15})}
	t.Cleanup(s.Close)
	s.addLuaJIT()
	s.SetGlobal("now", lua.LNumber(now))
	s.SetGlobal("base64", s.function(func() lua.LValue { return lua.LString(base64.StdEncoding.EncodeToString([]byte(s.CheckString(1)))) }))
	s.SetGlobal("verify", s.function(func() lua.LValue {
		return lua.LBool(verify(s.CheckString(1), []byte(s.CheckString(2)), []byte(s.CheckString(3)), s.CheckString(4)))
	}))
	var source string
	for _, file := range files {
		source += read(t, "server/compile/plugin/"+file)
	}
	for _, text := range []string{envoyAPI, source} {
		if err := s.DoString(text); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// gopher-lua compiles two constructs wrongly: `a, b = b, a`, and a loop over a method of a concatenation.
var (
	multipleAssignment = regexp.MustCompile(`(?m)^( *\w+(?:, \w+)+ = )(.*?)( --.*)?$`)
	loopOverMethod     = regexp.MustCompile(`(for \w+ in )(\(.* \.\. .*\)):gmatch`)
)

// read reads a script of the project, and rewrites these constructs to equivalent ones.
func read(t testing.TB, file string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + file)
	if err != nil {
		t.Fatal(err)
	}
	text = loopOverMethod.ReplaceAll(text, []byte("local subject = $2; ${1}subject:gmatch"))
	return multipleAssignment.ReplaceAllString(string(text), "${1}select(1, $2)")
}

func (s script) function(f func() lua.LValue) *lua.LFunction {
	return s.NewFunction(func(*lua.LState) int { s.Push(f()); return 1 })
}

// addLuaJIT adds the library bit, and a tonumber that reads exponents.
func (s script) addLuaJIT() {
	bit := s.NewTable()
	word := func(i int) uint32 { return uint32(int64(s.CheckNumber(i))) }
	for name, op := range map[string]func(a, b uint32) uint32{
		"band":   func(a, b uint32) uint32 { return a & b },
		"bor":    func(a, b uint32) uint32 { return a | b },
		"bxor":   func(a, b uint32) uint32 { return a ^ b },
		"rshift": func(a, b uint32) uint32 { return a >> b },
		"ror":    func(a, b uint32) uint32 { return bits.RotateLeft32(a, -int(b)) },
		"tobit":  nil,
	} {
		bit.RawSetString(name, s.function(func() lua.LValue {
			x := word(1)
			for i := 2; i <= s.GetTop(); i++ {
				x = op(x, word(i))
			}
			return lua.LNumber(int32(x))
		}))
	}
	bit.RawSetString("bnot", s.function(func() lua.LValue { return lua.LNumber(int32(^word(1))) }))
	s.SetGlobal("bit", bit)
	s.SetGlobal("tonumber", s.function(func() lua.LValue {
		if n, err := strconv.ParseInt(s.ToString(1), s.OptInt(2, 10), 64); err == nil {
			return lua.LNumber(n)
		}
		if n, err := strconv.ParseFloat(s.ToString(1), 64); err == nil || math.IsInf(n, 0) {
			return lua.LNumber(n)
		}
		return lua.LNil
	}))
}

// verify is Envoy's verifySignature.
func verify(name string, der, signature []byte, text string) bool {
	hash := map[string]crypto.Hash{"sha256": crypto.SHA256, "sha384": crypto.SHA384, "sha512": crypto.SHA512}[name]
	h := hash.New()
	h.Write([]byte(text))
	key, _ := x509.ParsePKIXPublicKey(der) // an invalid key verifies nothing
	switch key := key.(type) {
	case *rsa.PublicKey:
		return rsa.VerifyPKCS1v15(key, hash, h.Sum(nil), signature) == nil
	case *ecdsa.PublicKey:
		return ecdsa.VerifyASN1(key, h.Sum(nil), signature)
	}
	return false
}

// call calls a global function and returns its first result.
func (s script) call(name string, args ...any) (lua.LValue, error) {
	var values []lua.LValue
	for _, arg := range args {
		values = append(values, s.value(arg))
	}
	if err := s.CallByParam(lua.P{Fn: s.GetGlobal(name), NRet: 1, Protect: true}, values...); err != nil {
		return lua.LNil, err
	}
	defer s.Pop(1)
	return s.Get(-1), nil
}

type (
	object  = map[string]any
	headers = map[string][]string
)

func (s script) value(v any) lua.LValue {
	table := s.NewTable()
	switch v := v.(type) {
	case lua.LValue:
		return v
	case string:
		return lua.LString(v)
	case int:
		return lua.LNumber(v)
	case bool:
		return lua.LBool(v)
	case []string:
		for _, item := range v {
			table.Append(lua.LString(item))
		}
	case headers:
		for name, item := range v {
			table.RawSetString(name, s.value(item))
		}
	case object:
		for name, item := range v {
			table.RawSetString(name, s.value(item))
		}
	default:
		return lua.LNil
	}
	return table
}

// message is a request or a response, before or after a script has seen it.
type message struct {
	headers headers
	// body holds the chunks of the body, or that of the script's response.
	body []string
	// route and rule are the settings of the route and of global rules.
	route, rule object
	// noted is the dynamic metadata.
	noted object
	// response holds the headers of the script's response, and calls those of its requests.
	response headers
	calls    []headers
}

func (m message) status() string { return first(m.response[":status"]) }

func first(values []string) string {
	if len(values) == 0 {
		return ""
	}
	return values[0]
}

// run passes a message to envoy_on_request or envoy_on_response. An error fails the test, because Envoy
// would let the message pass.
func (s script) run(t rapid.TB, phase string, m message) message {
	t.Helper()
	table := s.value(object{"headers": m.headers, "body": m.body, "route": m.route, "rule": m.rule, "noted": m.noted, "calls": object{}}).(*lua.LTable)
	handle, err := s.call("handle", table)
	if err == nil {
		_, err = s.call("envoy_on_"+phase, handle)
	}
	if fatal := table.RawGetString("fatal"); err != nil || fatal != lua.LNil {
		t.Fatalf("the script failed: %v, %v", err, fatal)
	}
	m.headers, m.body, m.response = headersOf(table.RawGetString("headers")), listOf(table.RawGetString("body")), headersOf(table.RawGetString("response"))
	each(table.RawGetString("calls"), func(_ string, call lua.LValue) { m.calls = append(m.calls, headersOf(call)) })
	m.noted = object{}
	each(table.RawGetString("noted"), func(filter string, notes lua.LValue) {
		all := object{}
		each(notes, func(key string, value lua.LValue) { all[key] = value.String() })
		m.noted[filter] = all
	})
	return m
}

func each(v lua.LValue, f func(string, lua.LValue)) {
	if table, ok := v.(*lua.LTable); ok {
		table.ForEach(func(key, value lua.LValue) { f(key.String(), value) })
	}
}

// listOf takes a string for a list of one.
func listOf(v lua.LValue) (list []string) {
	if text, ok := v.(lua.LString); ok {
		return []string{string(text)}
	}
	each(v, func(_ string, item lua.LValue) { list = append(list, item.String()) })
	return list
}

func headersOf(v lua.LValue) headers {
	all := headers{}
	each(v, func(name string, values lua.LValue) { all[name] = listOf(values) })
	return all
}

// textOf draws a text of up to 12 pieces.
func textOf(pieces ...string) *rapid.Generator[string] {
	return rapid.Custom(func(t *rapid.T) (text string) {
		for _, piece := range rapid.SliceOfN(rapid.SampledFrom(pieces), 0, 12).Draw(t, "pieces") {
			text += piece
		}
		return text
	})
}

func oneOf[T any](t *rapid.T, label string, values ...T) T {
	return rapid.SampledFrom(values).Draw(t, label)
}
