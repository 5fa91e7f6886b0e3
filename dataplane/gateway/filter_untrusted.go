package gateway

import (
	"errors"
	"net/http"
	"regexp"
	"strings"

	headertometadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_to_metadata/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

// untrustedKey is where untrustedFilter notes the address.
const untrustedKey = wire.RealIP + "/" + wire.UntrustedKey

// headerToMetadataType finds the last untrusted address in X-Forwarded-For, for real-ip.
var headerToMetadataType = filterType{
	config: (*headertometadatav3.Config)(nil), perRoute: (*headertometadatav3.Config)(nil),
	fields: `
envoy.extensions.filters.http.header_to_metadata.v3.Config: request_rules
envoy.extensions.filters.http.header_to_metadata.v3.Config.Rule: header on_header_present
envoy.extensions.filters.http.header_to_metadata.v3.Config.KeyValuePair: metadata_namespace key regex_value_rewrite
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		if len(m.(*headertometadatav3.Config).GetRequestRules()) > 0 {
			return nil, errors.New("request_rules: only those of routes are supported")
		}
		return untrustedFilter{}, nil
	},
	newOverride: func(m proto.Message) (any, error) {
		rules := m.(*headertometadatav3.Config).GetRequestRules()
		if len(rules) != 1 || rules[0].GetOnHeaderPresent().GetMetadataNamespace()+"/"+rules[0].GetOnHeaderPresent().GetKey() != untrustedKey {
			return nil, errors.New("request_rules: only the rule of real-ip is supported")
		}
		rewrite := rules[0].GetOnHeaderPresent().GetRegexValueRewrite()
		re, err := bytewise(rewrite.GetPattern().GetRegex())
		return untrustedFilter{headerName(rules[0].GetHeader()), re, strings.ReplaceAll(rewrite.GetSubstitution(), `\`, "$")}, err
	},
}

type untrustedFilter struct {
	header   string
	pattern  *regexp.Regexp
	template string
}

func (untrustedFilter) begin(override any) activeFilter {
	if f, ok := override.(untrustedFilter); ok {
		return f
	}
	return nil
}

func (f untrustedFilter) request(x *exchange) *reply {
	if x.metadata == nil {
		x.metadata = map[string]string{}
	}
	x.metadata[untrustedKey] = f.pattern.ReplaceAllString(strings.Join(x.in.Header[f.header], ","), f.template)
	return nil
}

func (untrustedFilter) response(*exchange, http.Header) {}
