package lua

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// A generator writes random programs for testdata/prelude.lua. They avoid what Lua leaves open: the order of
// pairs, the length of a table with holes, addresses, and the last digits of C's mathematical functions.
//
// It expands templates, in which a word after $ is a hole. A capital letter is an expression: Number, String,
// Boolean, List, Record, Function, Object, Map, or Any of them. In lower case it is a variable. An expression
// sometimes has another kind than its hole, so that coercions and errors occur.
type generator struct {
	*rand.Rand
	scope     []generatedVariable
	depth     int
	names     int
	vararg    bool
	inLoop    bool
	separator string // of statements. A statement's expressions stay on one line.
}

type generatedVariable struct {
	name string
	kind byte
}

const generatedKinds = "NNSSBLRFO" // a Map has holes, so it takes the place of no other kind

var templates = map[string][]string{
	"N": {
		"$N + $N", "$N - $N", "$N * $N", "$N / $N", "$N % $N", "($N + $N)", "($N % $N)", "- $N", "#$s", "#$l", "#($S)",
		"($small ^ $digit)", "(- 2 ^ - $digit)", "(2 ^ 1 ^ $digit)", "(10 ^ $small)", "($B and $N or $N)", "($numeral + 0)",
		"math.floor($N)", "math.ceil($N)", "math.abs($N)", "math.sqrt($N)", "math.min($N, $N)", "math.max($N, $N, $N)",
		"math.fmod($N, $N)", "(math.modf($N))", "math.ldexp($N, $small)", "(tonumber($S) or 0)", "select('#', $values)",
		"bit.band($N, $N)", "bit.bor($N, $N, $N)", "bit.bxor($N, $N)", "bit.bnot($N)", "bit.tobit($N)", "bit.bswap($N)",
		"bit.lshift($N, $N)", "bit.rshift($N, $I)", "bit.arshift($N, $I)", "bit.rol($N, $I)", "bit.ror($N, $I)",
		"(($S):byte($I) or 0)", "string.len($S)", "table.maxn($m)", "($l[$I] or 1)", "($r.a or 2)", "($f($values) or 3)",
	},
	"S": {
		"$S .. $S", "($S .. $N .. $S)", "(($S .. $S) .. $S)", "tostring(tonumber($N))", "tostring(not ($B))", "type($A)", "($S):sub($I)",
		"string.sub($S, $I, $I)", "($S):upper()", "$s:lower()", "string.reverse($S)", "($S):rep($small)", "string.rep($S, $small, $S)",
		"string.char($byte, $byte)", "$format", "$format", "(string.gsub($subject, $pattern, $replacement))",
		"(string.match($subject, $pattern) or '')", "table.concat($L, $S)", "table.concat($l, ',', $I, $I)", "bit.tohex($N)",
		"bit.tohex($N, $small)", "($B and $S or $S)", "('%.9g'):format(math.$function($digit / 8))",
	},
	"B": {
		"$N < $N", "$N <= $N", "$N > $N", "$N >= $N", "$S < $S", "$S >= $S", "$A == $A", "$A ~= $A", "($N == $N)", "not $A",
		"$B and $B", "$B or $B", "($B or $B) and $B", "$O < $O", "$O <= $O", "$O > $O", "$O == $O", "rawequal($A, $A)", "(next($m) == nil)",
	},
	"L": {"{}", "{$item}", "{$item, $item; $item,}", "{$number, $number, $number, $number, $number, $number}", "{string.byte($S, 1, -1)}", "{$item, unpack($l)}"},
	"R": {"{a = $N, b = $S}", "{a = $A, ['b'] = $A, c = $R}", "{method = $F}", "setmetatable({b = $A}, {__index = $R})", "setmetatable({}, {__newindex = $r, __index = $F})"},
	"F": {"function $body"},
	"O": {"object($A)", "($O + $A)", "($N * $O)", "($O .. $A)", "($S .. $S .. $O .. $S .. $N)", "(- $O)", "($O % $S)", "(object($A) ^ $O)", "($S - $O)", "($O / $N)"},
	"M": {"{}", "{$A, $A, $values}", "{a = $A, [0.5] = $A, $A, [true] = $A}"},
	"A": {"$N", "$S", "$B", "$L", "$R", "$O", "nil", "$r.a", "$r.c.b", "$r[ $S ]", "$m[ $key ]", "$o.x", "($multiple)", "$A or $A", "$A and $A", "id($A)", "rawget($r, 'b')"},
	"I": {"$small", "$small", "$small", "(bit.tobit($N) % 7 - 3)", "'2'", "1.5", "100", "-100"},

	"item":   {"(($N) or 0)", "(($S) or '')", "$number"},
	"key":    {"$small", "$small", "$N", "$S", "$B"},
	"values": {"$A", "$A, $A", "$N, $S", "$multiple", "$A, $multiple", "$multiple, $A"},
	"multiple": {
		"$dots", "$dots", "$f($values)", "$f()", "$f $string", "$f {$item}", "$o($values)", "$o:method($A)", "$r:method($A)", "id($values)", "select($I, $values)",
		"unpack($L)", "unpack($m, $small, $small)", "($S):byte($I, $I)", "math.modf($N)", "math.frexp($N)", "table.remove($l)", "table.remove($l, $small)",
		"string.find($subject, $pattern)", "string.find($subject, $pattern, $I)", "string.find($subject, $subject, $I, true)", "string.match($subject, $pattern, $I)",
		"string.gsub($subject, $pattern, $replacement)", "string.gsub($subject, $pattern, $replacement, $small)", "tonumber($numeral)", "tonumber($numeral, $base)",
		"assert($A, $numeral)", "assert($A, $number)", "assert($B, {})", "assert(($B))", "getmetatable(setmetatable({}, {__metatable = $A}))",
	},
	"replacement": {"'%0%0'", "'<%1>'", "'%2%1'", "'%%'", "''", "'x%'", "'%a'", "7", "$string", "{a = 'A', b = false, ['1'] = 2, [1] = 'one', c = {}}", "$f", "function(...) show(...) return (...) end"},
	"subject":     {"$text", "$text", "$text", "$S"},
	"base":        {"2", "8", "10", "16", "36"},
	"function":    {"sin", "cos", "tan", "asin", "acos", "atan", "sinh", "cosh", "tanh", "exp", "log", "log10", "deg", "rad"},
	"statement": {
		"show($values)", "show($values)", "show($multiple)", "show($N, $S)", "show($format)", "show($n, $s, $l, $r, $m)", "$declare", "$declare", "$declare",
		"$n = $N", "$s = $S", "$b = $B", "$f = function(...) return $n, $s, ... end", "$n, $n = $n, $n", "$n, $s, $b = $values", "$n, $r.a, $m[$small] = $N, $values", "$r.a, $r.a = $A, $A",
		"$r.b = $A", "$r[ $string ] = $A", "$o.a = $A", "$o.z = $A", "$m[ $key ] = $A", "$m[ $key ] = nil", "rawset($r, 'a', $A)", "$f($values)", "function $r:method $body",
		"table.insert($l, $item)", "table.insert($l, 1, $item)", "do local l, v = $l, $item l[#l + 1] = v end", "do local l = $l l[#l] = nil end",
		"do local l = {$number, $number} table.move($l, 1, 0, 1, l) show(table.move(l, 1, 2, $digit)) end",
		"do local l = {$text, $text, $text, $text, $text, $text, $text, $text, $text} table.sort(l, function(a, b) return #a < #b end) show(l) end",
		"do local l = $L table.sort(l) show(l) end", "for i = $small, $small * 5 do $m[i] = $A end",
		"do local m = $m for k, v in pairs(m) do if type(v) ~= 'string' then m[k] = nil end end show(m) end",
		"if $B then $block end", "if $A then $block else $block end", "if $B then $block elseif $B then $block elseif $A then $block else $block end", "do $block end",
		"$loop", "$loop", "$loop", "show(pcall(function $body, $values))", "show(xpcall(function $body, function(e) show(e) return $number end, $values))",
		"if $B then error($A) end", "if $B then error($S, $digit % 3) end", "if $B then $return end", "if $B then $break end", "$jump", "$recursion",
	},
	"return": {"return", "return $A, $values, nil", "return ($A)", "return $f($values)", "return $dots", "return $N, $f($values)"},
}

func generateProgram(seed, index uint64) string {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, index)), separator: "\n"}
	program := "local n, s, l, r, m, o = 3, 'abc', {1, 2, 3}, {a = 1, c = {}}, {}, object(1)\nb, f = true, function(...) return ... end\n"
	for _, kind := range []byte("NSLRMOBF") {
		g.scope = append(g.scope, generatedVariable{string(kind | 0x20), kind})
	}
	for range 8 {
		program += g.expand("show(pcall(function $body, $number, $string, nil))\n")
	}
	return program + "show(n, s, l, r, m, o, b)\n"
}

func (g *generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

func (g *generator) repeat(most int, choices ...string) (text string) {
	for range g.IntN(most + 1) {
		text += g.pick(choices...)
	}
	return text
}

func (g *generator) expand(template string) string {
	var out strings.Builder
	for {
		before, rest, found := strings.Cut(template, "$")
		out.WriteString(before)
		if !found {
			return out.String()
		}
		template = strings.TrimLeftFunc(rest, func(r rune) bool { return isLetter(byte(r)) })
		out.WriteString(g.fill(rest[:len(rest)-len(template)]))
	}
}

func (g *generator) variable(kind byte) string {
	for {
		if v := g.scope[g.IntN(len(g.scope))]; v.kind == kind {
			return v.name
		}
	}
}

func (g *generator) declare(kind byte) string {
	g.names++
	name := fmt.Sprintf("%c%d", kind|0x20, g.names)
	if g.IntN(5) == 0 {
		name = g.variable(kind) // shadows it
	}
	g.scope = append(g.scope, generatedVariable{name, kind})
	return name
}

func (g *generator) expression(kind byte) string {
	if kind != 'M' && kind != 'I' && g.IntN(60) == 0 {
		kind = generatedKinds[g.IntN(len(generatedKinds))]
	}
	if kind == 'I' || g.IntN(8) > g.depth {
		g.depth += 2
		separator := g.separator
		g.separator = " "
		defer func() { g.depth, g.separator = g.depth-2, separator }()
		return g.expand(g.pick(templates[string(kind)]...))
	}
	if kind == 'A' {
		kind = generatedKinds[g.IntN(len(generatedKinds))]
	}
	if literal, ok := map[byte]string{'N': "number", 'S': "string"}[kind]; ok && g.IntN(2) == 0 {
		return g.fill(literal)
	}
	return g.variable(kind)
}

// nested expands a template in a new scope.
func (g *generator) nested(f func() string) string {
	saved := *g
	defer func() { saved.names = g.names; *g = saved }()
	g.scope = slices.Clip(g.scope)
	g.depth++
	return f()
}

func (g *generator) statements() string {
	text := g.separator
	for range 1 + g.IntN(max(1, 7-2*g.depth)) {
		if g.depth > 5 {
			text += g.expand("show($A)")
		} else {
			text += g.fill("statement")
		}
		text += g.pick(";", "", "", "", " --[==[ ]] ]==]") + g.separator
	}
	return text
}

func (g *generator) fill(hole string) string {
	if len(hole) == 1 && hole[0] < 'a' {
		return g.expression(hole[0])
	} else if len(hole) == 1 {
		return g.variable(hole[0] &^ 0x20)
	}
	switch hole {
	case "block":
		return g.nested(g.statements)
	case "body":
		return g.nested(func() string {
			g.inLoop, g.vararg = false, g.IntN(2) == 0
			var parameters []string
			for _, kind := range []byte("NS")[:g.IntN(3)] {
				parameters = append(parameters, g.declare(kind))
			}
			if g.vararg {
				parameters = append(parameters, "...")
			}
			return "(" + strings.Join(parameters, ", ") + ")" + g.statements() + g.fill("return") + " end"
		})
	case "declare":
		kind := (generatedKinds + "M")[g.IntN(len(generatedKinds)+1)]
		value := g.expression(kind)
		if g.IntN(4) == 0 {
			values := g.fill("values")
			return fmt.Sprintf("local %s, %s, %s = %s, %s", g.declare(kind), g.declare('B'), g.declare('B'), value, values)
		}
		return fmt.Sprintf("local %s = %s", g.declare(kind), value)
	case "loop":
		return g.nested(g.loop)
	case "jump":
		return g.expand(g.pick(
			"do if $B then goto skip end do $block end ::skip:: end",
			"do local count = 0 ::again:: local own = count count = count + 1 do $block end f = function() return own end if count < 3 then goto again end end",
			"do for i = 1, 3 do for j = 1, 3 do if $B then goto out end show(i, j) end end ::out:: end",
		))
	case "recursion":
		inLoop := g.inLoop
		defer func() { g.inLoop = inLoop }()
		g.inLoop = false
		return g.expand("do local function down(k, ...) if k == 0 then return ... end $block return " +
			g.pick("down(k - 1, k, ...)", "k, down(k - 1, ...)", "(down(k - 1, ...))") + " end show(down($digit % 3, $values)) end")
	case "dots":
		if g.vararg {
			return "..."
		}
		return "id()"
	case "break":
		if g.inLoop {
			return g.pick("break", "goto continue")
		}
		return ""
	}
	if choices := templates[hole]; choices != nil {
		return g.expand(g.pick(choices...))
	}
	return g.literal(hole)
}

// loop writes a loop whose closures outlive their iterations.
func (g *generator) loop() string {
	head, tail := "", "end"
	switch g.IntN(6) {
	case 0:
		bounds := g.expand(g.pick("1, $digit % 4", "$digit % 4, 1, -1", "0, 1, 0.4", "'1', 2", "$small, 2, 3", "1, $B and 2"))
		head = fmt.Sprintf("for %s = %s do", g.declare('N'), bounds)
	case 1:
		list := g.expand("{unpack($L, 1, 3)}")
		head = fmt.Sprintf("for %s, %s in ipairs(%s) do", g.declare('N'), g.declare('N'), list)
	case 2:
		arguments := g.expand("$text, $pattern")
		head = fmt.Sprintf("for %s, %s in string.gmatch(%s) do", g.declare('S'), g.declare('B'), arguments)
	case 3:
		head = fmt.Sprintf("for %s in function(limit, i) if i < limit then return i + 1 end end, 2, 0 do", g.declare('N'))
	case 4:
		head = g.expand("while count < 3 and ($B) do")
	default:
		head, tail = "repeat local last = count >= 2", g.expand("until last or $B")
	}
	g.inLoop = true
	return "do local count, kept = 0, {} " + head + " count = count + 1 " +
		g.expand("kept[count] = function() $n = $n + 1 return $n, $n, $s end do $block end ::continue:: ") + tail +
		" for i = 1, #kept do show(kept[i]()) end end"
}

func (g *generator) literal(hole string) string {
	switch hole {
	case "digit":
		return strconv.Itoa(g.IntN(9))
	case "small":
		return fmt.Sprintf("(%d)", g.IntN(12)-4)
	case "byte":
		return strconv.Itoa(g.IntN(258))
	case "number":
		return g.pick(
			g.literal("digit"), g.literal("digit"), strconv.Itoa(g.IntN(1000)), fmt.Sprint(float64(g.IntN(4000))/16), fmt.Sprintf("0x%X", g.Uint32()),
			fmt.Sprintf("%d.%de%d", g.IntN(10), g.IntN(1000), g.IntN(40)-20), fmt.Sprintf("%d.5", g.Int64N(1e15)>>g.IntN(8)), fmt.Sprint(g.Int64()>>g.IntN(30)),
			fmt.Sprint(math.Float64frombits(g.Uint64N(0x7ff<<52))),
			g.pick("0.1", ".5", "3.", "007", "0b101", "0x.8p1", "0xA.8", "1E2", "1e308", "5e-324", "1e999", "2147483648", "4294967295", "1e14", "1e15", "9007199254740993"),
		)
	case "numeral":
		return `"` + g.pick("", "", " ", "-", "+", `\t`) + g.pick(g.literal("number"), g.repeat(4, "0", "1", "9", "x", "e", ".", "-", "f", "b", "p", "z", "inf", "nan", " ", "_")) + g.pick("", "", " ", `\n`) + `"`
	case "string":
		return g.pick(g.literal("text"), g.literal("numeral"), "[["+g.repeat(3, "a", `\n`, "] ", `"`)+"]]", "[=[]]a]=]",
			`'`+g.repeat(5, "a", "Z", "1", `\n`, `\r`, `\0`, `\00`, `\065`, `\255`, `\x41`, `\xfF`, `\z  `, `\u{e9}`, `\u{1F600}`, `\\`, `\'`, `"`, `\a\b\f\t\v`, "é", "--")+` '`)
	case "text":
		return `"` + g.repeat(10, "a", "a", "b", "c", "ab", "A", "1", "23", " ", "(", ")", "-", "_", ".", "%", "]", "^", "=", `\n`, `\000`, `\200`) + `"`
	case "pattern":
		return `"` + g.pick("", "", "", "^") + g.pattern(2) + g.pick("", "", "", "$") + `"`
	case "format":
		verb := g.pick("d", "d", "i", "u", "o", "x", "X", "c", "e", "E", "f", "f", "g", "g", "G", "a", "A", "s", "s", "q")
		argument := map[string]string{"c": "$byte", "s": g.pick("$string", "$number", "object(1)", "nil"), "q": g.pick("$string", "$number")}[verb]
		if strings.EqualFold(verb, "g") { // after %.60f, LuaJIT prints 6.9364967091273755e+62 as 6e+62
			argument = g.pick("$byte / 7 * 10 ^ $small", "$byte / 16", "-$byte * 1e15", "$digit / 0")
		} else if argument == "" {
			argument = g.pick("$N", "$number", "-$number")
		}
		if g.IntN(50) == 0 {
			verb = g.pick("", "y", "l", "*", "%")
		}
		return g.expand(`string.format("` + g.pick("", "a", "%%") + "%" + g.repeat(2, "-", "+", " ", "#", "0") + g.pick("", "", "1", "8", "25") +
			g.pick("", "", ".", ".0", ".1", ".2", ".3", ".13", ".20", ".60") + verb + `", ` + argument + ")")
	}
	panic("no hole " + hole)
}

func (g *generator) pattern(depth int) (text string) {
	for range 1 + g.IntN(3) {
		switch n := g.IntN(20); {
		case n < 4 && depth > 0:
			text += "(" + g.pattern(depth-1) + ")"
		case n == 4:
			text += g.pick("()", "%b()", "%baa", "%f[%w]", "%f[^a]", "%f[%z]", "%1", "%2")
		case n == 5 && g.IntN(4) == 0:
			text += g.pick("(", ")", "[", "]", "%", "%b", "%f", "%0", "^", "$", "*", "-", `\000`)
		case n < 10:
			text += "[" + g.pick("", "", "^") + g.pick("a", "]", "%a", "-") + g.repeat(3, "a-c", "%d", "%s", "-", "_", "%]", "^", "0-9", "%W", "b", "%-") + "]" + g.pick("", "*", "+", "-", "?")
		default:
			text += g.pick("a", "b", ".", ".", " ", "%a", "%d", "%s", "%w", "%p", "%l", "%u", "%x", "%c", "%g", "%z", "%S", "%A", "%.", "%%", "%(", "=") + g.pick("", "", "*", "+", "-", "?")
		}
	}
	return text
}
