package plugin

import (
	"slices"
	"strconv"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/expr"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// responseVars are the `vars` of response-rewrite, all of which must hold. Those on the request
// become conditions of routes, like `_meta.filter`. Those on the status are evaluated for every
// status here, so that data planes only compare numbers.
type responseVars struct{ request, status, mixed []resource.Condition }

func responseVarsOf(config *structpb.Struct) (v responseVars) {
	all, _ := resource.ParseVars(config.GetFields()["vars"].GetListValue())
	v.sort(all)
	return v
}

func (v *responseVars) sort(all []resource.Condition) {
	for _, c := range all {
		switch {
		case c.Logic == "AND":
			v.sort(c.All)
		case !mentions(c, true):
			v.request = append(v.request, c)
		case !mentions(c, false):
			v.status = append(v.status, c)
		default:
			v.mixed = append(v.mixed, c)
		}
	}
}

// mentions reports whether a condition compares the status or, without status, another variable.
func mentions(c resource.Condition, status bool) bool {
	return (c.Logic == "" && (c.Var == "status") == status) || slices.ContainsFunc(c.All, func(c resource.Condition) bool { return mentions(c, status) })
}

func checkResponseVars(config Config) resource.Problems {
	if _, problems := resource.ParseVars(config.GetFields()["vars"].GetListValue()); len(problems) > 0 {
		return under("vars", problems)
	}
	switch v := responseVarsOf(config.Struct); {
	case v.mixed != nil:
		return problemAt("vars"+v.mixed[0].Path, resource.CodeUnsupported, "status and variables of the request can be combined with AND only", "list them as separate conditions")
	case v.request != nil && config.where == resource.WhereGlobalRule:
		return problemAt("vars"+v.request[0].Path, resource.CodeUnsupported, "a global rule can compare status only", "use the plugin on a service or a route")
	}
	return nil
}

// warnOfDownNodes warns if conditions at a field tell 502 from 503, of which APISIX gives the first for a node that is down.
func warnOfDownNodes(field string, c resource.Condition) resource.Problems {
	if !tells502From503(c) {
		return nil
	}
	return difference(field, "treats the statuses 502 and 503 differently: a node that is down or drops the connection gives 503 here, and 502 in APISIX", "name both, or neither")
}

func tells502From503(c resource.Condition) bool {
	if mentions(c, false) {
		return slices.ContainsFunc(c.All, tells502From503)
	}
	holds := func(status string) bool {
		return expr.Compile([]resource.Condition{c}).Hold(func(string) string { return status })
	}
	return holds("502") != holds("503")
}

// allOf joins checked vars into one condition.
func allOf(vars *structpb.ListValue) resource.Condition {
	all, _ := resource.ParseVars(vars)
	return resource.Condition{Logic: "AND", All: all}
}

// statuses returns the first and the last status of each range for which the conditions hold, or
// nil if they do not depend on the status.
func (v responseVars) statuses() []any {
	if v.status == nil {
		return nil
	}
	const first, last = 100, 999
	all, ranges := expr.Compile(v.status), []any{0, 0} // never empty, which would read as absent
	for status := first; status <= last; status++ {
		switch {
		case !all.Hold(func(string) string { return strconv.Itoa(status) }):
		case ranges[len(ranges)-1] == status-1:
			ranges[len(ranges)-1] = status
		default:
			ranges = append(ranges, status, status)
		}
	}
	return ranges
}

// conditionalHeaders returns the script's form of header changes that apply to some statuses only.
// The script cannot evaluate formats, so private headers bring it the values.
func (o *Output) conditionalHeaders(changes []*mutationrulesv3.HeaderMutation) []any {
	prefix := wire.PrivateHeaderPrefix + "route-"
	if o.global() {
		prefix = wire.PrivateHeaderPrefix + "rule-"
	}
	if o.instance > 0 {
		prefix += strconv.Itoa(o.instance) + "-"
	}
	list := make([]any, len(changes))
	for i, m := range changes {
		option := m.GetAppend()
		switch {
		case option == nil:
			list[i] = "-" + m.GetRemove()
			continue
		case option.AppendAction == corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD:
			list[i] = "+" + option.Header.Key
		default:
			list[i] = "=" + option.Header.Key
		}
		o.ResponseHeaders = append(o.ResponseHeaders, &corev3.HeaderValueOption{
			Header:       &corev3.HeaderValue{Key: prefix + strconv.Itoa(i+1), Value: option.Header.Value},
			AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
		})
	}
	return list
}
