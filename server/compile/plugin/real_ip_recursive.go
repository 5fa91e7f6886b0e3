package plugin

import (
	"strings"

	headertometadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_to_metadata/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/musterhq/muster/wire"
)

// realIPRecursion is the filter that finds the last untrusted address in X-Forwarded-For. The regular
// expressions of CEL are too short for a list of ranges.
const realIPRecursion = "real-ip-recursive"

// skipsTrusted reports whether `recursive` of real-ip has an effect.
func skipsTrusted(config Config) bool {
	header, _ := sourceHeader(config)
	fields := config.GetFields()
	return fields["recursive"].GetBoolValue() && header == "x-forwarded-for"
}

// untrustedAddress returns the format of the first entry of X-Forwarded-For that only trusted addresses follow,
// and switches on the filter that finds it.
func (o *Output) untrustedAddress(config Config) string {
	var trusted []string
	for _, v := range config.GetFields()["trusted_addresses"].GetListValue().GetValues() {
		p, _ := ParseRange(v.GetStringValue()) // Check has found it good
		trusted = append(trusted, AddressPattern(p))
	}
	o.configure(realIPRecursion, &headertometadatav3.Config{RequestRules: []*headertometadatav3.Config_Rule{{
		Header: "x-forwarded-for",
		OnHeaderPresent: &headertometadatav3.Config_KeyValuePair{
			MetadataNamespace: wire.RealIP, Key: wire.UntrustedKey,
			RegexValueRewrite: &matcherv3.RegexMatchAndSubstitute{
				Pattern: &matcherv3.RegexMatcher{Regex: wire.UntrustedPattern(strings.Join(trusted, "|"))}, Substitution: `\1\2\3`,
			},
		},
	}}})
	return wire.UntrustedFormat
}
