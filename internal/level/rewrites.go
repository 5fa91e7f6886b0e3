package level

import (
	"regexp"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

var (
	oldPath = regexp.MustCompile(`\$uri\b|\$\{uri\}`)
	group   = regexp.MustCompile(`\$\{?\d`)
)

// lackedRewrite returns the path, from the object, of what needs [ComputedRewrites]; "" if nothing does. A table
// cannot tell the regular expressions in regex_uri from their replacements.
func lackedRewrite(r *musterv1.Resource) string {
	const at = ".plugins.proxy-rewrite."
	for _, plugins := range []map[string]*structpb.Struct{r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins()} {
		fields := plugins["proxy-rewrite"].GetFields()
		if strings.ContainsAny(oldPath.ReplaceAllString(fields["uri"].GetStringValue(), ""), "$?") {
			return at + "uri"
		}
		pairs := fields["regex_uri"].GetListValue().GetValues()
		for i := 1; i < len(pairs); i += 2 {
			if strings.Contains(pairs[i].GetStringValue(), "?") {
				return at + "regex_uri"
			}
		}
		if rest, lacks := (walk{values: true}).value(&node{pattern: group, negated: true}, fields["headers"]); lacks && pairs != nil {
			return at + "headers" + rest
		}
	}
	return ""
}
