package loggers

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

// conditions are expressions as in the vars of a route, on the variables of a finished request.
type conditions []func(*view) bool

// UnmarshalJSON implements json.Unmarshaler.
func (c *conditions) UnmarshalJSON(text []byte) error {
	var vars structpb.ListValue
	if err := vars.UnmarshalJSON(text); err != nil {
		return err
	}
	all, problems := resource.ParseVars(&vars)
	if len(problems) > 0 {
		return fmt.Errorf("expression%s: %s", problems[0].Path, problems[0].Message)
	}
	*c = newConditions(all)
	return nil
}

// meets reports whether all conditions hold.
func (v *view) meets(all conditions) bool { return !all.some(v, false) }

func (c conditions) some(v *view, result bool) bool {
	return slices.ContainsFunc(c, func(holds func(*view) bool) bool { return holds(v) == result })
}

func newConditions(all []resource.Condition) conditions {
	out := make(conditions, len(all))
	for i, c := range all {
		inner := newConditions(c.All)
		switch logic, negated := strings.CutPrefix(c.Logic, "!"); logic {
		case "AND":
			out[i] = func(v *view) bool { return v.meets(inner) != negated }
		case "OR":
			out[i] = func(v *view) bool { return inner.some(v, true) != negated }
		default:
			holds := comparison(c.Op, operands(c.Value))
			out[i] = func(v *view) bool { return holds(v.variable(c.Var)) != c.Negated }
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

// comparison compiles what resource.ParseVars has found good.
func comparison(operator string, with []string) func(string) bool {
	switch operator {
	case "==", "in", "has":
		return func(s string) bool { return slices.Contains(with, s) }
	case "~=":
		return func(s string) bool { return s != with[0] }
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
		return err == nil && (n < bound && operator[0] == '<' || n > bound && operator[0] == '>' || n == bound && len(operator) == 2)
	}
}
