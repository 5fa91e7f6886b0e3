package level

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// MaxCommitAtFirst is the size of the largest encoded command that level 1 reads, in bytes.
const MaxCommitAtFirst = 16 << 20

// lacksAtFirst has the rules of level 1 that a table cannot express. A server of that level leaves
// out a route that breaks one.
func lacksAtFirst(r *musterv1.Resource, kind string) string {
	route, service := r.GetRoute(), r.GetService()
	switch {
	case len(resource.SecretRefs(r)) > 0:
		return kind
	case route != nil && route.GetServiceId() == "" && route.GetUpstream() == nil:
		return "route.upstream"
	case newerChecks(route.GetUpstream()), newerChecks(service.GetUpstream()):
		return kind + ".upstream.checks"
	case slices.ContainsFunc(service.GetUpstreams(), newerChecks):
		return "service.upstreams"
	}
	if route.GetVars() != nil {
		conditions, _ := resource.ParseVars(route.GetVars())
		if path := newerCondition(conditions); path != "" {
			return "route.vars" + path
		}
	}
	for _, plugins := range []map[string]*structpb.Struct{route.GetPlugins(), service.GetPlugins(), r.GetGlobalRule().GetPlugins()} {
		if field := cmp.Or(newerLimit(plugins["limit-count"].GetFields()), newerRewrite(plugins["proxy-rewrite"].GetFields())); field != "" {
			return kind + ".plugins." + field
		}
	}
	return ""
}

// newerChecks reports whether health checks set what level 1 accepts only at its default.
func newerChecks(u *musterv1.Upstream) bool {
	active, passive := u.GetChecks().GetActive().GetUnhealthy(), u.GetChecks().GetPassive().GetUnhealthy()
	statuses := slices.Sorted(slices.Values(active.GetHttpStatuses()))
	// Level 1 has one count for all kinds of failures.
	differs := func(count, byDefault, main int32) bool { return count != 0 && count != byDefault && count != main }
	main := cmp.Or(active.GetHttpFailures(), 5)
	if u.GetChecks().GetActive().GetType() == "tcp" {
		main = cmp.Or(active.GetTcpFailures(), 2)
	}
	return (len(statuses) > 0 && !slices.Equal(statuses, []int32{404, 429, 500, 501, 502, 503, 504, 505})) ||
		differs(active.GetTcpFailures(), 2, main) || differs(active.GetTimeouts(), 3, main) ||
		differs(passive.GetTimeouts(), 7, cmp.Or(passive.GetTcpFailures(), 2))
}

var (
	// innerAnchor finds an anchor other than ^ at the start and $ at the end of a regular expression.
	innerAnchor = regexp.MustCompile(`[^\[\\]\^|(^|[^\\])\$.|\\[bB]`)
	variable    = regexp.MustCompile(`\$\{?(\w+)`)
	limitKey    = regexp.MustCompile(`^(remote_addr|consumer_name|host|request_method|request_uri|http_.+)$`)
)

func newerCondition(conditions []resource.Condition) string {
	for _, c := range conditions {
		isRegex, inPath := c.Op == "~~" || c.Op == "~*", c.Var == "uri" || (c.Negated && strings.HasPrefix(c.Var, "arg_"))
		if isRegex && inPath && innerAnchor.MatchString(c.Value.GetStringValue()) {
			return c.Path
		}
		if path := newerCondition(c.All); path != "" {
			return path
		}
	}
	return ""
}

func newerLimit(fields map[string]*structpb.Value) string {
	key := fields["key"].GetStringValue()
	names := []string{key}
	if keyType := fields["key_type"].GetStringValue(); key == "" || keyType == "constant" {
		return ""
	} else if keyType == "var_combination" {
		names = nil
		for _, match := range variable.FindAllStringSubmatch(key, -1) {
			names = append(names, match[1])
		}
	}
	headers := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == "remote_addr" })
	if len(headers) > 2 || slices.ContainsFunc(names, func(name string) bool { return !limitKey.MatchString(name) }) {
		return "limit-count.key"
	}
	return ""
}

func newerRewrite(fields map[string]*structpb.Value) string {
	pair := fields["regex_uri"].GetListValue().GetValues()
	if len(pair) > 2 || (len(pair) == 2 && (fields["uri"] != nil || strings.Contains(pair[1].GetStringValue(), "?"))) {
		return "proxy-rewrite.regex_uri"
	}
	headers := fields["headers"].GetStructValue().GetFields()
	for _, set := range []map[string]*structpb.Value{headers, headers["add"].GetStructValue().GetFields(), headers["set"].GetStructValue().GetFields()} {
		for name, value := range set {
			if strings.EqualFold(name, "host") || (name != "remove" && value.GetListValue() != nil) {
				return "proxy-rewrite.headers"
			}
		}
	}
	return ""
}
