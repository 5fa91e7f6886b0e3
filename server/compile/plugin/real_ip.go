package plugin

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	filterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	headertometadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_to_metadata/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/catalog"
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

A port after the address is ignored. Later plugins see the address, also those of global rules and consumers,
and so does the upstream in X-Real-IP. The access log and hashing still use the connection's address, and
conditions on remote_addr in the route's plugins are rejected. For proxies in front of all routes, list them in
the group's settings under trusted_proxies: then all of these use the client's address.

In a global rule the plugin is equivalent to that setting, and the setting takes precedence. The proxies are
also trusted for X-Forwarded-Proto, -Host and -Port. As with the setting, changing the rule drains
connections. APISIX matches a route's remote_addrs, and its vars on remote_addr, against the connection, as it
does all conditions on scheme. A change that combines these with the rule is rejected: use the
setting. Stored routes keep matching the forwarded values.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      real-ip: {source: http_x_forwarded_for, trusted_addresses: [192.0.2.0/24]}
      ip-restriction: {blacklist: [198.51.100.7]}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position:    rewriteAt(60),
		Sets:        always("remote_addr"),
		Inspects:    beforeRewrites,
		Environment: Environment{Needed: "trusted_addresses"},
		Phase:       Early,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"source": {"type": "string", "minLength": 1, "description": "The header that contains the address, as http_<header>. For http_x_forwarded_for, the last address that the proxy sent is used."},
				"trusted_addresses": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "IP addresses and CIDR ranges of the proxies trusted to send the header. 0.0.0.0/0 and ::/0 trust every client."},
				"recursive": {"type": "boolean", "default": false, "description": "Whether the trusted_addresses at the end of X-Forwarded-For are skipped. Not in a global rule."}
			},
			"required": ["source", "trusted_addresses"]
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
			if skipsTrusted(config) && config.where == resource.WhereGlobalRule {
				problems = append(problems, problemAt("recursive", resource.CodeUnsupported, "is not supported in a global rule: before routing, Envoy can only count proxies",
					"set hops in the group's trusted_proxies, or use the plugin on services")...)
			}
			return problems
		},
		CheckNew: func(config Config) resource.Problems {
			if header, _ := sourceHeader(config); config.where != resource.WhereGlobalRule && header != "x-forwarded-for" {
				return difference("source", "the upstream gets the address in X-Real-IP only; APISIX also appends it to X-Forwarded-For",
					"if the upstream reads that header, use trusted_proxies in the group's settings instead")
			}
			return nil
		},
		// While a route has the plugin, the filter is on for all: see Output.need.
		Filters: []Filter{
			{Name: realIPRecursion, Config: &headertometadatav3.Config{}, Single: true},
			{Name: realIPSource, Config: addressReader(), Single: true},
			{Name: RealIP, Config: &setfilterstatev3.Config{}, Common: addressReader(), required: true},
		},
		Compile: func(out *Output, config Config) {
			if out.global() {
				out.share(ProxiesPart, ProxiesPart, trustedProxies(config))
				return
			}
			name, _ := sourceHeader(config)
			formats := []string{clientAddress} // the last that gives an address counts
			if skipsTrusted(config) {
				formats = append(formats, out.untrustedAddress(config))
			} else {
				formats = append(formats, out.claimedAddress(name))
			}
			state := &setfilterstatev3.Config{}
			for _, key := range [][2]string{{wire.RealClient, "envoy.network.ip"}, {wire.RealClientText, "envoy.string"}} {
				for _, format := range formats {
					v := clientState(key[0], key[1], format)
					v.GetFormatString().OmitEmptyValues = true // or a missing address gives a dash
					state.OnRequestHeaders = append(state.OnRequestHeaders, v)
				}
			}
			out.need(RealIP)
			out.configure(RealIP, state)
			out.changeNames(&headermutationv3.Mutations{RequestMutations: []*mutationrulesv3.HeaderMutation{
				addition(wire.ClientHeader, wire.RealClientFormat, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD),
			}})
		},
	}
}

// realIPSource is the filter that reads the address. Draining chains of release 0.2 lack it, so RealIP reads the address
// too. That alone would not do: the route configuration loses it before the last route with the plugin is gone.
const realIPSource = "real-ip-source"

// addressReader writes wire.ClaimedClient.
func addressReader() *setfilterstatev3.Config {
	v := clientState(wire.ClaimedClient, "envoy.string", "%CEL("+wire.RouteAddressExpression+")%")
	v.GetFormatString().OmitEmptyValues = true
	return &setfilterstatev3.Config{OnRequestHeaders: []*filterstatev3.FilterStateValue{v}}
}

// claimedAddress returns the format of the address in a header, and switches on what that needs.
func (o *Output) claimedAddress(header string) string {
	spellings := catalog.Spellings(header)
	o.note(wire.RealIP, map[string]*structpb.Value{
		wire.HeaderKey: structpb.NewStringValue(header), wire.SpellingKey: structpb.NewStringValue(spellings[min(1, len(spellings)-1)]),
	})
	o.enable(realIPSource, nil)
	return wire.ClaimedClientFormat
}

// WithoutClientPort is the format of X-Forwarded-For without the port in the client's entry, which the entries
// of so many proxies follow. It is empty if there is no port. Envoy would ignore such an entry.
func WithoutClientPort(proxies uint32) string {
	entry := `(?:([0-9.]+):\d+|\[([0-9.:a-fA-F]+)\](?::\d+)?)`
	if proxies == 0 {
		return wire.Extraction("x-forwarded-for", ":", `((?:\C*,)? *)`+entry, `\1\2\3`)
	}
	return wire.Extraction("x-forwarded-for", ":", fmt.Sprintf(`((?:\C*,)? *)%s( *(?:,[ .-~]*){%d})`, entry, proxies), `\1\2\3\4`)
}

// trustedProxies is the setting that a global rule stands for.
func trustedProxies(config Config) *musterv1.TrustedProxies {
	var c struct {
		Addresses []string `json:"trusted_addresses"`
	}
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

// trusted are the clients for which real-ip acts, as a condition of routes. It is nil for all of them.
func (c Configured) trusted() *structpb.Value {
	if c.Name != RealIP {
		return nil
	}
	addresses := c.Config.GetFields()["trusted_addresses"]
	if listed := addresses.GetListValue().AsSlice(); slices.Contains(listed, "0.0.0.0/0") && slices.Contains(listed, "::/0") {
		return nil
	}
	return addresses
}

// mayHaveRealIP reports whether the object's plugins act on many routes, after the real-ip of those that have it.
func (o *Output) mayHaveRealIP() bool {
	return o.global() || o.own != nil
}

// from returns the alternatives that match clients in any of the ranges.
func (o *Output) from(ranges []netip.Prefix) []*rbacconfigv3.Principal {
	if o.realIP {
		return []*rbacconfigv3.Principal{toldFrom(ranges...)}
	}
	var connected []*rbacconfigv3.Principal
	for _, p := range ranges {
		connected = append(connected, &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_RemoteIp{
			RemoteIp: &corev3.CidrRange{AddressPrefix: p.Addr().String(), PrefixLen: wrapperspb.UInt32(uint32(p.Bits()))},
		}})
	}
	if !o.mayHaveRealIP() {
		return connected
	}
	told := toldFrom(netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0"))
	return []*rbacconfigv3.Principal{toldFrom(ranges...), {Identifier: &rbacconfigv3.Principal_AndIds{
		AndIds: &rbacconfigv3.Principal_Set{Ids: []*rbacconfigv3.Principal{notFrom(told), fromAny(connected...)}},
	}}}
}

// toldFrom matches requests for which real-ip has noted an address in any of the ranges.
func toldFrom(ranges ...netip.Prefix) *rbacconfigv3.Principal {
	match := &matcherv3.AddressMatcher{}
	for _, p := range ranges {
		match.Ranges = append(match.Ranges, &xdscorev3.CidrRange{AddressPrefix: p.Addr().String(), PrefixLen: wrapperspb.UInt32(uint32(p.Bits()))})
	}
	return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_FilterState{FilterState: &matcherv3.FilterStateMatcher{
		Key: wire.RealClient, Matcher: &matcherv3.FilterStateMatcher_AddressMatch{AddressMatch: match},
	}}}
}

// noteClient writes the client's address into wire.ClientHeader, where real-ip may replace it.
func (o *Output) noteClient() {
	o.mutate(requestIDFilter, addition(wire.ClientHeader, clientAddress, corev3.HeaderValueOption_ADD_IF_ABSENT))
}

// counted are the actions of a limit, which counts by the client's address.
func (o *Output) counted(actions []*routev3.RateLimit_Action) []*routev3.RateLimit_Action {
	byAddress := slices.ContainsFunc(actions, func(a *routev3.RateLimit_Action) bool { return a.GetRemoteAddress() != nil })
	if !byAddress || !o.realIP && !o.mayHaveRealIP() {
		return actions
	}
	if o.global() {
		o.noteClient()
	}
	out := make([]*routev3.RateLimit_Action, len(actions))
	for i, a := range actions {
		if out[i] = a; a.GetRemoteAddress() != nil {
			out[i] = notedAddress()
		}
	}
	return out
}

// notedAddress is remoteAddress for requests with wire.ClientHeader.
func notedAddress() *routev3.RateLimit_Action {
	return &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_RequestHeaders_{
		RequestHeaders: &routev3.RateLimit_Action_RequestHeaders{HeaderName: wire.ClientHeader, DescriptorKey: "remote_address"},
	}}
}

// withRealIP has $remote_addr in changes of request headers give the address that real-ip has found.
func (o *Output) withRealIP(changes []*mutationrulesv3.HeaderMutation) {
	if !o.realIP && o.own == nil {
		return
	}
	for _, m := range changes {
		if h := m.GetAppend().GetHeader(); h != nil {
			h.Value = strings.ReplaceAll(h.Value, clientAddress, "%REQ("+wire.ClientHeader+"?"+externalAddress+")%")
		}
	}
}
