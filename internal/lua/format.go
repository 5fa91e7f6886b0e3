package lua

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// directive is a conversion of string.format, such as %-5.2f.
type directive struct {
	flags     string
	width     int
	precision int // -1 if there is none
	verb      byte
}

func (d directive) has(flag byte) bool { return strings.IndexByte(d.flags, flag) >= 0 }

func stringFormat(s *State, args []Value) []Value {
	out, format := buffer{state: s}, s.CheckString(args, 0)
	for i := 1; ; {
		literal, rest, found := strings.Cut(format, "%")
		out.write(literal)
		if !found {
			return s.Return(out.String())
		}
		if strings.HasPrefix(rest, "%") {
			out.write("%")
			format = rest[1:]
			continue
		}
		var d directive
		d, format = s.cutDirective(rest)
		s.checkAny(args, i)
		s.convert(&out, d, args, i)
		i++
	}
}

// cutDirective parses what follows a percent sign, and returns the rest.
func (s *State) cutDirective(text string) (directive, string) {
	rest := strings.TrimLeft(text, "-+ #0")
	d := directive{flags: text[:len(text)-len(rest)], precision: -1}
	s.Step(4 + len(d.flags))
	twoDigits := func() (n int) {
		for i := 0; i < 2 && rest != "" && isDigit(rest[0]); i++ {
			n, rest = 10*n+int(rest[0]-'0'), rest[1:]
		}
		return n
	}
	d.width = twoDigits()
	if strings.HasPrefix(rest, ".") {
		rest = rest[1:]
		d.precision = twoDigits()
	}
	if rest == "" || strings.IndexByte("aAcdeEfFgGiopqsuxX", rest[0]) < 0 {
		end := len(text) - len(rest)
		if rest != "" && rest[0] >= ' ' {
			end++
		}
		s.Raise("invalid option '%%%s' to 'format'", text[:end])
	}
	d.verb = rest[0]
	return d, rest[1:]
}

// convert writes the argument at i.
func (s *State) convert(out *buffer, d directive, args []Value, i int) {
	var prefix, text string
	zeros := false
	switch d.verb {
	case 'q':
		writeQuoted(out, s.ToString(args[i]))
		return
	case 's':
		text = s.ToString(args[i])
		if d.precision >= 0 {
			text = text[:min(len(text), d.precision)]
		}
	case 'c':
		text = string([]byte{byte(s.CheckInt(args, i))})
	case 'p':
		s.chargeKey(args[i])
		s.Step(formatSteps)
		text = "NULL"
		if s.metatable(args[i]) != nil || (!isText(args[i]) && args[i] != nil && TypeName(args[i]) != "boolean") {
			text = fmt.Sprintf("0x%08x", s.identity(args[i]))
		}
	case 'd', 'i', 'o', 'u', 'x', 'X':
		s.Step(formatSteps)
		prefix, text = d.integer(s.CheckNumber(args, i))
		zeros = d.precision < 0
	default:
		f := s.CheckNumber(args, i)
		s.Step(2 * formatSteps)
		if d.precision > 15 || d.verb|0x20 == 'f' { // strconv's slow path
			s.Step(max(d.precision, 0) + 10*abs(exponent(f)))
		}
		prefix, text = d.float(f)
		zeros = !math.IsNaN(f) && !math.IsInf(f, 0)
	}
	if 'A' <= d.verb && d.verb <= 'Z' {
		prefix, text = strings.ToUpper(prefix), strings.ToUpper(text)
	}
	switch padding := max(0, d.width-len(prefix)-len(text)); {
	case d.has('-'):
		text += strings.Repeat(" ", padding)
	case d.has('0') && zeros:
		prefix += strings.Repeat("0", padding)
	default:
		prefix = strings.Repeat(" ", padding) + prefix
	}
	out.write(prefix)
	out.write(text)
}

func (d directive) sign(negative bool) string {
	switch {
	case negative:
		return "-"
	case d.has('+'):
		return "+"
	case d.has(' '):
		return " "
	}
	return ""
}

func (d directive) integer(f float64) (prefix, digits string) {
	signed := d.verb == 'd' || d.verb == 'i'
	n := uint64(1 << 63) // what amd64 makes of a number that is out of range
	if f >= -(1<<63) && f < 1<<63 {
		n = uint64(int64(f))
	} else if !signed && f > 0 && f-(1<<64) < 1<<63 {
		n = uint64(int64(f - (1 << 64)))
	}
	base := 10
	switch {
	case signed:
		prefix = d.sign(int64(n) < 0)
		if int64(n) < 0 {
			n = -n
		}
	case d.verb == 'o':
		base = 8
	case d.verb != 'u':
		base = 16
		if d.has('#') && n != 0 {
			prefix = "0x"
		}
	}
	if n != 0 || d.precision != 0 {
		digits = strconv.FormatUint(n, base)
	}
	if base == 8 && d.has('#') && digits != "0" {
		digits = "0" + digits
	}
	return prefix, strings.Repeat("0", max(0, d.precision-len(digits))) + digits
}

func (d directive) float(f float64) (prefix, digits string) {
	verb := d.verb | 0x20
	if d.precision < 0 && verb != 'a' {
		d.precision = 6
	}
	digits = formatFloat(math.Abs(f), verb, d.precision, d.has('#'))
	if !math.IsNaN(f) {
		prefix = d.sign(math.Signbit(f))
	} else if d.has(' ') {
		prefix = " "
	}
	if rest, ok := strings.CutPrefix(digits, "0x"); ok {
		return prefix + "0x", rest
	}
	return prefix, digits
}

func writeQuoted(out *buffer, text string) {
	out.write(`"`)
	for i := range len(text) {
		switch c := text[i]; {
		case c == '"' || c == '\\' || c == '\n':
			out.write(`\`)
			out.write(text[i : i+1])
		case inClass(c, 'c'):
			code := strconv.Itoa(int(c))
			out.write(`\`)
			if i+1 < len(text) && isDigit(text[i+1]) {
				out.write("00"[:3-len(code)])
			}
			out.write(code)
		default:
			out.write(text[i : i+1])
		}
	}
	out.write(`"`)
}
