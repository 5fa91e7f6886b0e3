package expr

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

// All are compiled conditions.
type All []func(value func(variable string) string) bool

// Hold reports whether all conditions hold for the values of their variables.
func (a All) Hold(value func(variable string) string) bool { return !a.some(value, false) }

func (a All) some(value func(string) string, result bool) bool {
	return slices.ContainsFunc(a, func(holds func(func(string) string) bool) bool { return holds(value) == result })
}

// Compile compiles conditions in which [resource.ParseVars] has found no problem.
func Compile(all []resource.Condition) All {
	out := make(All, len(all))
	for i, c := range all {
		inner := Compile(c.All)
		switch logic, negated := strings.CutPrefix(c.Logic, "!"); logic {
		case "AND":
			out[i] = func(value func(string) string) bool { return inner.Hold(value) != negated }
		case "OR":
			out[i] = func(value func(string) string) bool { return inner.some(value, true) != negated }
		default:
			operator, negated := c.Op, c.Negated != (c.Op == "~=")
			if _, isNumber := c.Value.GetKind().(*structpb.Value_NumberValue); isNumber && (operator == "==" || operator == "~=") {
				operator = "="
			}
			holds := comparison(operator, operands(c.Value))
			out[i] = func(value func(string) string) bool { return holds(value(c.Var)) != negated }
		}
	}
	return out
}

// operands returns a value, or those of a list, as texts.
func operands(value *structpb.Value) (texts []string) {
	switch kind := value.GetKind().(type) {
	case *structpb.Value_ListValue:
		for _, item := range kind.ListValue.GetValues() {
			texts = append(texts, operands(item)...)
		}
		return texts
	case *structpb.Value_NumberValue:
		return []string{strconv.FormatFloat(kind.NumberValue, 'f', -1, 64)}
	}
	return []string{fmt.Sprint(value.AsInterface())}
}

// comparison compiles an operator. The caller negates `~=`; `=` compares numbers.
func comparison(operator string, with []string) func(string) bool {
	switch operator {
	case "==", "~=", "in", "has":
		return func(s string) bool { return slices.Contains(with, s) }
	case "~~", "~*":
		pattern, err := regexp.Compile(map[string]string{"~*": "(?i)"}[operator] + with[0])
		return func(s string) bool { return err == nil && pattern.MatchString(s) }
	case "ipmatch":
		ranges := make([]netip.Prefix, len(with))
		for i, text := range with {
			if addr, err := netip.ParseAddr(text); err == nil {
				ranges[i] = netip.PrefixFrom(addr, addr.BitLen())
			} else {
				ranges[i], _ = netip.ParsePrefix(text)
			}
		}
		return func(s string) bool {
			addr, _ := netip.ParseAddr(s) // no range contains what is no address
			return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(addr) })
		}
	}
	bound, _ := strconv.ParseFloat(with[0], 64)
	return func(s string) bool {
		n, err := strconv.ParseFloat(s, 64)
		return err == nil && ((n < bound && operator[0] == '<') || (n > bound && operator[0] == '>') || (n == bound && strings.HasSuffix(operator, "=")))
	}
}
