package plugin

import (
	"fmt"
	"strings"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	filterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// RealIP is the plugin, and the filter that notes the client's address in the filter state: nothing can
// change the address of a request itself.
const RealIP = "real-ip"

// ProxiesPart is the part that holds the TrustedProxies of a global rule.
const ProxiesPart = "trusted-proxies"

func realIP() Plugin {
	return Plugin{
		Name: RealIP,
		Text: `Takes the client IP address from a header, for routes behind their own proxy.

The address applies to ip-restriction, to limits by remote_addr and to X-Real-IP. The access log, vars,
hashing, global rules and consumers' limits still use the connection's address. For proxies in front of all
routes, list them in the group's settings under trusted_proxies: then all of these use the client's address.

In a global rule the plugin is equivalent to that setting, and the setting takes precedence. The proxies are
also trusted for X-Forwarded-Proto, -Host and -Port. As with the setting, changing the rule drains
connections.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      real-ip: {source: http_cf_connecting_ip, trusted_addresses: [192.0.2.0/24]}
      ip-restriction: {blacklist: [198.51.100.7]}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Phase: Early,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"source": {"type": "string", "minLength": 1, "description": "The header that contains the address, as http_<header>. For http_x_forwarded_for, the last address that the proxy sent is used."},
				"trusted_addresses": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "IP addresses and CIDR ranges of the proxies trusted to send the header. By default all are trusted."},
				"recursive": {"type": "boolean", "default": false, "x-only": [false], "x-reason": "Envoy's expressions cannot skip trusted addresses; set hops in the group's trusted_proxies", "description": "Whether trusted addresses in X-Forwarded-For are skipped."}
			},
			"required": ["source"]
		}`),
		Check: func(config Config) resource.Problems {
			var problems resource.Problems
			if name, ok := sourceHeader(config); !ok || !plainName.MatchString(name) || reservedName.MatchString(name) {
				problems = problemAt("source", resource.CodeUnsupported, "the address can only be read from a header", "write http_x_real_ip for X-Real-IP")
			}
			for i, v := range config.GetFields()["trusted_addresses"].GetListValue().GetValues() {
				if _, err := ParseRange(v.GetStringValue()); err != nil {
					problems = append(problems, problemAt(fmt.Sprintf("trusted_addresses[%d]", i), resource.CodeInvalid, "neither an IP address nor a CIDR range", "for example 10.0.0.0/8")...)
				}
			}
			return problems
		},
		CheckNew: func(config Config) resource.Problems {
			if config.where != resource.WhereGlobalRule || config.GetFields()["trusted_addresses"] != nil {
				return nil
			}
			return resource.Problems{{
				Path: "trusted_addresses", Code: resource.CodeRequired, Warning: true,
				Message: "is missing, so any client can spoof its address", Hint: "list the addresses of your proxies",
			}}
		},
		// While a route has the plugin, the filter is on for all: see Output.need.
		Filters: []Filter{{Name: RealIP, Config: &setfilterstatev3.Config{}, Common: switchedOn()}},
		Compile: func(out *Output, config Config) {
			if out.global() {
				out.share(ProxiesPart, ProxiesPart, trustedProxies(config))
				return
			}
			const connection = "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"
			name, _ := sourceHeader(config)
			told := fmt.Sprintf(wire.AddressExpression, name)
			if name == "x-forwarded-for" {
				told = "%CEL(" + wire.LastForwardedExpression + ")%"
			}
			out.need(RealIP)
			out.configure(RealIP, &setfilterstatev3.Config{OnRequestHeaders: []*filterstatev3.FilterStateValue{
				clientState(wire.RealClient, "envoy.network.ip", connection), clientState(wire.RealClient, "envoy.network.ip", told),
				clientState(wire.RealClientText, "envoy.string", connection), clientState(wire.RealClientText, "envoy.string", told),
			}})
			out.changeNames(&headermutationv3.Mutations{RequestMutations: []*mutationrulesv3.HeaderMutation{
				addition(wire.ClientHeader, wire.RealClientFormat, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD),
			}})
		},
	}
}

// trustedProxies is the setting that a global rule stands for.
func trustedProxies(config Config) *musterv1.TrustedProxies {
	c := struct {
		Addresses []string `json:"trusted_addresses"`
	}{[]string{"0.0.0.0/0", "::/0"}}
	config.decode(&c)
	header, _ := sourceHeader(config)
	return &musterv1.TrustedProxies{Addresses: c.Addresses, Header: header}
}

// sourceHeader is the header that the variable in source stands for.
func sourceHeader(config Config) (string, bool) {
	name, ok := strings.CutPrefix(config.GetFields()["source"].GetStringValue(), "http_")
	return strings.ReplaceAll(strings.ToLower(name), "_", "-"), ok
}

// clientState is a value that counts unless it is empty or, for an address, none.
func clientState(key, kind, format string) *filterstatev3.FilterStateValue {
	return &filterstatev3.FilterStateValue{
		Key: &filterstatev3.FilterStateValue_ObjectKey{ObjectKey: key}, FactoryKey: kind, SkipIfEmpty: true,
		Value: &filterstatev3.FilterStateValue_FormatString{FormatString: &corev3.SubstitutionFormatString{
			Format: &corev3.SubstitutionFormatString_TextFormatSource{TextFormatSource: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: format}}},
		}},
	}
}

// trusted are the clients for which real-ip acts, as a condition of routes.
func (c Configured) trusted() *structpb.Value {
	if c.Name != RealIP {
		return nil
	}
	return c.Config.GetFields()["trusted_addresses"]
}

// from matches clients in a range.
func (o *Output) from(address string, bits int) *rbacconfigv3.Principal {
	length := wrapperspb.UInt32(uint32(bits))
	if !o.realIP {
		return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_RemoteIp{RemoteIp: &corev3.CidrRange{AddressPrefix: address, PrefixLen: length}}}
	}
	return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_FilterState{FilterState: &matcherv3.FilterStateMatcher{
		Key: wire.RealClient,
		Matcher: &matcherv3.FilterStateMatcher_AddressMatch{AddressMatch: &matcherv3.AddressMatcher{
			Ranges: []*xdscorev3.CidrRange{{AddressPrefix: address, PrefixLen: length}},
		}},
	}}}
}

// counted are the actions of a limit, which counts by the client's address.
func (o *Output) counted(actions []*routev3.RateLimit_Action) []*routev3.RateLimit_Action {
	if !o.realIP {
		return actions
	}
	out := make([]*routev3.RateLimit_Action, len(actions))
	for i, a := range actions {
		if out[i] = a; a.GetRemoteAddress() != nil {
			out[i] = &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_RequestHeaders_{
				RequestHeaders: &routev3.RateLimit_Action_RequestHeaders{HeaderName: wire.ClientHeader, DescriptorKey: "remote_address"},
			}}
		}
	}
	return out
}
