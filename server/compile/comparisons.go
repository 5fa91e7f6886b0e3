package compile

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

const transferEncoding = "transfer-encoding"

// checkComparisons reports the comparisons of the route and its plugins that hold for other requests than in APISIX.
func (c *routeCompiler) checkComparisons(configs []plugin.Configured) {
	vars, _ := resource.ParseVars(c.route.GetVars()) // conditions has reported the problems
	for _, v := range comparisons(vars) {
		c.checkComparison(v, c.key, "vars", false)
	}
	for _, p := range c.plugins.Parts(configs) {
		for _, vars := range p.Conditions() {
			for _, v := range comparisons(vars.All) {
				exempts := vars.Path == "_meta.filter" && catalog.PluginNamed(p.Name).Is(catalog.Guard)
				c.checkComparison(v, p.Origin, "plugins."+p.Name+"."+vars.Path, exempts)
			}
		}
	}
}

// checkComparison checks a comparison of the expression at a path. exempts is set if the expression switches a guard off.
func (c *routeCompiler) checkComparison(v resource.Condition, object resource.Key, path string, exempts bool) {
	report := func(refuse bool, message, hint string) {
		p := resource.Problem{Object: object, Path: path + v.Path, Code: resource.CodeUnsupported, Message: message, Hint: hint, Warning: true}
		if refuse {
			c.problems = append(c.problems, p) // as a warning it leaves a stored route open
		} else {
			c.warnings = append(c.warnings, p)
		}
	}
	variable := catalog.VariableNamed(v.Var)
	if odd := notAString(v); odd != nil {
		report(exempts, fmt.Sprintf("%s without quotes matches the string %[1]q here, and no string in APISIX", text(odd)), "write it in quotes if it should match")
	}
	switch header := variable.Header(); {
	case variable.Name == "http_host":
		report(false, "http_host is compared without its port and case; APISIX compares the header as it was sent", "use host")
	case variable.Name == "host" && !isSearch(v) && slices.ContainsFunc(operands(v), func(o *structpb.Value) bool { return text(o) != lower(text(o)) }):
		report(false, "the host is compared in any case; in APISIX a value with capitals never matches", "write it in lower case")
	case variable.Name == "uri" && isSearch(v) && strings.Contains(v.Value.GetStringValue(), "%"):
		report(false, "with a %, the expression also matches the escaped path; APISIX matches the decoded path only", "write the characters without escapes")
	case variable.Name != "http_":
	case header == "connection":
		report(true, "data planes remove Connection before routing; in APISIX conditions see it", "compare http_upgrade with websocket")
	case removedBeforeRouting(header):
		report(true, "data planes remove this header before routing; in APISIX conditions see it", "use another header")
	}
}

// removedBeforeRouting reports whether no condition sees what a client sends in a header.
func removedBeforeRouting(header string) bool {
	hopByHop := []string{"expect", "http2-settings", "keep-alive", "proxy-connection", "te", "x-forwarded-client-cert"}
	return slices.Contains(hopByHop, header) || slices.Contains(plugin.PrivateHeaders(), header) || strings.HasPrefix(header, wire.PrivateHeaderPrefix)
}

// operands returns the value of a comparison, or those of its list.
func operands(v resource.Condition) []*structpb.Value {
	if list := v.Value.GetListValue(); list != nil {
		return list.GetValues()
	}
	return []*structpb.Value{v.Value}
}

// notAString returns an operand that equals no string in APISIX: a boolean, or a number in a list. It is nil if there is none.
func notAString(v resource.Condition) *structpb.Value {
	for _, o := range operands(v) {
		_, isBool := o.GetKind().(*structpb.Value_BoolValue)
		_, isNumber := o.GetKind().(*structpb.Value_NumberValue)
		if isBool || (isNumber && v.Op == "in") {
			return o
		}
	}
	return nil
}
