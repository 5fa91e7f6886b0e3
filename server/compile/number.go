package compile

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// maxDigits bounds a number that is compared with: its regex grows quadratically.
const maxDigits = 32

// otherNumber matches the notations that APISIX reads as numbers and numberPattern does not.
const otherNumber = `(?i)^[+-]?(?:0x[0-9a-f.]+(?:p[+-]?[0-9]+)?|0b[01]+|[0-9.]+e[+-]?[0-9]+|inf|infinity)$`

// numberPattern returns a regex of the decimal numbers x for which `x op bound` holds, or "" if the
// bound has too many digits.
func numberPattern(op string, bound float64) string {
	digits := strconv.FormatFloat(math.Abs(bound), 'f', -1, 64)
	if len(digits) > maxDigits || math.IsInf(bound, 0) || math.IsNaN(bound) {
		return ""
	}
	var d decimal
	d.whole, d.fraction, _ = strings.Cut(strings.TrimLeft(digits, "0"), ".")
	// same is the sign of the bound, and outward the operator that leads away from zero.
	same, other, outward := `\+?`, "-", byte('>')
	if bound < 0 || (bound == 0 && op[0] == '<') {
		same, other, outward = other, same, '<'
	}
	var ways []string
	switch op[0] {
	case '=':
	case outward:
		ways = append(ways, same+group(d.greater()))
	default:
		ways = append(ways, same+group(d.less()), other+`(?:[0-9]+`+anyFraction+`|\.[0-9]+)`)
	}
	if op[len(op)-1] == '=' {
		if bound == 0 {
			same = "[+-]?"
		}
		ways = append(ways, same+d.equal())
	}
	return "^" + group(ways) + "$"
}

func group(ways []string) string { return "(?:" + strings.Join(ways, "|") + ")" }

// decimal is a number without a sign, leading zeros and trailing zeros. Its methods return regexes
// of such numbers with any number of zeros.
type decimal struct{ whole, fraction string }

const anyFraction = `(?:\.[0-9]*)?`

func (d decimal) equal() string {
	switch {
	case d.fraction != "":
		return "0*" + d.whole + `\.` + d.fraction + "0*"
	case d.whole != "":
		return "0*" + d.whole + `(?:\.0*)?`
	}
	return `(?:0+(?:\.0*)?|\.0+)`
}

func (d decimal) greater() []string {
	wholes := append(differing(d.whole, true, true), fmt.Sprintf("[1-9][0-9]{%d,}", len(d.whole)))
	fractions := append(differing(d.fraction, true, false), d.fraction+"0*[1-9][0-9]*")
	return []string{"0*" + group(wholes) + anyFraction, "0*" + d.whole + `\.` + group(fractions)}
}

// less must not be called for zero.
func (d decimal) less() []string {
	var ways []string
	if n := len(d.whole); n > 0 {
		wholes := differing(d.whole, false, true)
		if n > 1 {
			wholes = append(wholes, fmt.Sprintf("[0-9]{1,%d}", n-1))
		}
		ways = append(ways, "0*"+group(wholes)+anyFraction, `\.[0-9]+`)
	}
	if d.fraction == "" {
		return ways
	}
	fractions := differing(d.fraction, false, false)
	for i := 1; i < len(d.fraction); i++ {
		fractions = append(fractions, d.fraction[:i])
	}
	whole := "0*" + d.whole
	if d.whole == "" {
		whole = "0+"
	}
	return slices.Concat(ways, []string{whole + `\.?`, "0*" + d.whole + `\.` + group(fractions)})
}

// differing returns regexes of the digit strings whose first difference from digits is a greater or
// a smaller digit.
func differing(digits string, greater, sameLength bool) []string {
	var ways []string
	for i := range len(digits) {
		low, high, rest := byte('0'), digits[i]-1, "*"
		if greater {
			low, high = digits[i]+1, '9'
		}
		if sameLength {
			rest = "{" + strconv.Itoa(len(digits)-i-1) + "}"
		}
		if low <= high {
			ways = append(ways, fmt.Sprintf("%s[%c-%c][0-9]%s", digits[:i], low, high, rest))
		}
	}
	return ways
}
