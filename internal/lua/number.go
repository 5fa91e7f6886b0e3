package lua

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
	"strconv"
	"strings"
)

// smallIntegers spares the allocation that Go makes for a float64 in an interface.
var smallIntegers = func() (values [1024]Value) {
	for i := range values {
		values[i] = float64(i)
	}
	return values
}()

func number[T int | int32 | float64](n T) Value {
	if n > 0 && n < T(len(smallIntegers)) && T(int(n)) == n {
		return smallIntegers[int(n)]
	}
	return float64(n)
}

// ToNumber converts a number, or a string that is a numeral. It takes time in proportion to a string's length.
func ToNumber(v Value) (float64, bool) {
	if text, ok := v.(string); ok {
		return parseNumber(text)
	}
	f, ok := v.(float64)
	return f, ok
}

// AsNumber is [ToNumber] with a charge. Use it for strings that code or a client has chosen.
func (s *State) AsNumber(v Value) (float64, bool) {
	text, ok := v.(string)
	if !ok {
		return ToNumber(v)
	}
	s.Step(formatSteps + len(text))
	f, ok := parseNumber(text)
	// strconv has a slow path for long numerals, and for exponents at the ends of the range.
	if size := math.Abs(f); ok && (len(text) > 19 || (len(text) > 4 && (size < 1e-300 || size > 1e300))) {
		s.Step(min(slowParseSteps, 100+20*abs(exponent(f))))
		if size == 0 && strings.ContainsAny(text, "eE") {
			s.Step(slowParseSteps)
		}
	}
	return f, ok
}

func abs(n int) int { return max(n, -n) }

func exponent(f float64) int {
	if math.IsInf(f, 0) {
		return 1025
	}
	_, e := math.Frexp(f)
	return e
}

const (
	whitespace  = " \t\n\v\f\r"
	maxExponent = 1 << 20 // from which LuaJIT refuses a numeral
)

// cutSign removes surrounding space and a sign.
func cutSign(text string) (digits string, sign float64) {
	text = strings.Trim(text, whitespace)
	if digits, negative := strings.CutPrefix(text, "-"); negative {
		return digits, -1
	}
	return strings.TrimPrefix(text, "+"), 1
}

func parseNumber(text string) (float64, bool) {
	text, sign := cutSign(text)
	if text == "" || text[0] == '+' || text[0] == '-' || strings.Contains(text, "_") {
		return 0, false
	}
	markers := "eE" // of the exponent
	if len(text) > 2 && text[0] == '0' {
		switch text[1] {
		case 'b', 'B':
			n, err := strconv.ParseUint(text[2:], 2, 64)
			return sign * float64(n), err == nil
		case 'x', 'X':
			if markers = "pP"; !strings.ContainsAny(text, markers) {
				text += "p0"
			}
		}
	}
	if i := strings.LastIndexAny(text, markers); i >= 0 {
		if e, _ := strconv.Atoi(text[i+1:]); e >= maxExponent || e <= -maxExponent { // ParseFloat refuses a malformed one
			return 0, false
		}
	}
	f, err := strconv.ParseFloat(text, 64)
	return sign * f, err == nil || errors.Is(err, strconv.ErrRange)
}

// FormatNumber converts as tostring does, with 14 significant digits.
func FormatNumber(f float64) string {
	if f != 0 && math.Abs(f) < 1e14 && f == math.Trunc(f) {
		return strconv.FormatInt(int64(f), 10)
	}
	if math.Signbit(f) && !math.IsNaN(f) {
		return "-" + formatFloat(-f, 'g', 14, false)
	}
	return formatFloat(f, 'g', 14, false)
}

// formatFloat is C's %a, %e, %f or %g for a number without a sign. alternate is the flag #.
func formatFloat(f float64, verb byte, precision int, alternate bool) string {
	var text string
	switch {
	case math.IsNaN(f):
		return "nan"
	case math.IsInf(f, 0):
		return "inf"
	case verb == 'a':
		text = formatHex(f, precision)
	case verb == 'g':
		precision = max(precision, 1)
		text = roundHalfUp(f, 'e', precision-1)
		if e := decimalExponent(text); e >= -4 && e < precision {
			text = roundHalfUp(f, 'f', precision-1-e)
		}
		if digits, power := cutExponent(text); !alternate && strings.Contains(digits, ".") {
			text = strings.TrimSuffix(strings.TrimRight(digits, "0"), ".") + power
		}
	default:
		text = roundHalfUp(f, verb, precision)
	}
	if alternate && !strings.Contains(text, ".") {
		digits, power := cutExponent(text)
		return digits + "." + power
	}
	return text
}

// formatHex is %a. Unlike strconv, LuaJIT rounds a tie up, and keeps a leading 2 that rounding makes.
func formatHex(f float64, precision int) string {
	fraction, e := math.Frexp(f)
	mantissa := uint64(math.Ldexp(fraction, 53))
	if precision >= 0 && precision < 13 {
		mantissa += 1 << (51 - 4*precision)
	}
	digits := fmt.Sprintf("%014x", mantissa)
	if precision < 0 {
		precision = len(strings.TrimRight(digits[1:], "0"))
	}
	if f != 0 {
		e--
	}
	digits = digits[:1] + "." + (digits[1:] + strings.Repeat("0", precision))[:precision]
	return fmt.Sprintf("0x%sp%+d", strings.TrimSuffix(digits, "."), e)
}

func cutExponent(text string) (digits, power string) {
	if i := strings.LastIndexAny(text, "+-"); i > 0 {
		return text[:i-1], text[i-1:]
	}
	return text, ""
}

func decimalExponent(text string) int {
	_, power := cutExponent(text)
	if power == "" {
		return 0
	}
	e, _ := strconv.Atoi(power[1:]) // strconv wrote it
	return e
}

// roundHalfUp is strconv.FormatFloat, except that a tie rounds up as in LuaJIT, and not to the even digit.
func roundHalfUp(f float64, verb byte, precision int) string {
	text := strconv.FormatFloat(f, verb, precision, 64)
	fraction, e := math.Frexp(f)
	lowestBit := e - 53 + bits.TrailingZeros64(uint64(math.Ldexp(fraction, 53)))
	// In a tie, f is an odd multiple of five units of the first place that is dropped.
	place := decimalExponent(text) - precision - 1
	if f == 0 || lowestBit != place || place > 22 || (place >= 0 && math.Mod(f, 5*math.Pow10(place)) != 0) {
		return text
	}
	digits, power := cutExponent(strconv.FormatFloat(f, verb, precision+1, 64))
	kept := []byte(strings.TrimSuffix(digits[:len(digits)-1], "."))
	if last := &kept[len(kept)-1]; *last%2 == 0 {
		*last++
		return string(kept) + power
	}
	return text
}
