package plugin

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	networkrbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"

	"github.com/musterhq/muster/resource"
)

func ipRestriction() Plugin {
	return forConsumers(Plugin{
		Name: "ip-restriction",
		Text: `Allows or denies clients by IP address. Rejected requests get response_code with message; on a stream route
the connection is closed.

The address is the connection's peer address, unless the group's settings list trusted proxies or the real-ip
plugin overrides it.

It can be in one [global rule](../traffic/global-rules.md) of each owner, and in one without an owner. A client must
pass all of them.`,
		Example: `
services:
  - name: admin
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      ip-restriction: {whitelist: [10.0.0.0/8, "2001:db8::/32"]}
    routes:
      - {name: admin, uris: [/admin/*]}`,
		Position:   accessAt(10),
		Inspects:   always(), // only the address
		Phase:      Restricting,
		SideBySide: true,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"whitelist": {"type": "array", "minItems": 1, "items": {"type": "string"},
					"description": "IP addresses and CIDR ranges to allow; all others are denied."},
				"blacklist": {"type": "array", "minItems": 1, "items": {"type": "string"},
					"description": "IP addresses and CIDR ranges to deny."},
				"message": {"type": "string", "default": "Your IP address is not allowed", "minLength": 1, "maxLength": 1024, "description": "Response body for rejected requests."},
				"rejected_code": {"x-ignored": "the field is response_code"},
				"response_code": {"type": "integer", "default": 403, "enum": [403, 404], "description": "Status code for rejected requests."}
			},
			"oneOf": [{"required": ["whitelist"]}, {"required": ["blacklist"]}]
		}`).on(`{
			"type": "object",
			"properties": {
				"whitelist": {"type": "array", "minItems": 1, "items": {"type": "string"},
					"description": "Only connections from these addresses and ranges are forwarded."},
				"blacklist": {"type": "array", "minItems": 1, "items": {"type": "string"},
					"description": "Connections from these addresses and ranges are closed."},
				"message": {"type": "string", "x-unused": true},
				"response_code": {"type": "integer", "x-unused": true}
			},
			"oneOf": [{"required": ["whitelist"]}, {"required": ["blacklist"]}]
		}`, resource.WhereStreamRoute),
		Check:   checkIPRestriction,
		Filters: []Filter{ownFilter(ownRestrictions), {Name: restrictions, Config: &rbacv3.RBAC{}}},
		Shared:  []Shared{ownShared(ownRestrictions, unknownRestrictions())},
		Compile: compileIPRestriction,
		Stream: func(config Config) *listenerv3.Filter {
			return networkFilter("ip-restriction", &networkrbacv3.RBAC{StatPrefix: "stream.", Rules: &rbacconfigv3.RBAC{
				Action: rbacconfigv3.RBAC_DENY, Policies: map[string]*rbacconfigv3.Policy{"ip-restriction": keptOut(&Output{}, config)},
			}})
		},
	})
}

func checkIPRestriction(config Config) resource.Problems {
	var problems resource.Problems
	for _, name := range []string{"whitelist", "blacklist"} {
		for i, v := range config.GetFields()[name].GetListValue().GetValues() {
			if _, err := ParseRange(v.GetStringValue()); err != nil {
				problems = append(problems, problemAt(name+"["+strconv.Itoa(i)+"]", resource.CodeInvalid, "neither an IP address nor a CIDR range", "for example 10.0.0.0/8")...)
			}
		}
	}
	return problems
}

// ParseRange reads an address or a range. IPv4 written as IPv6 becomes IPv4, as data planes
// see such clients.
func ParseRange(s string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(s)
	if err != nil {
		a, err := netip.ParseAddr(s)
		if err != nil {
			return netip.Prefix{}, err
		}
		if a.Zone() != "" {
			return netip.Prefix{}, fmt.Errorf("%q has an IPv6 zone", s)
		}
		p = netip.PrefixFrom(a, a.BitLen())
	}
	const mapped = 96 // bits before the IPv4 address
	if p.Addr().Is4In6() && p.Bits() >= mapped {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-mapped)
	}
	return p.Masked(), nil
}

func compileIPRestriction(out *Output, config Config) {
	var c struct {
		Status  int    `json:"response_code"`
		Message string `json:"message"`
	}
	config.decode(&c)
	name := "ip-restriction"
	if slices.ContainsFunc(out.configs, func(c Configured) bool { return c.Repeated }) {
		name += "/" + out.object.ID // the rules share a filter, in which a policy replaces another of the same name
	}
	out.refusePolicy(name, c.Status, said("message", c.Message), keptOut(out, config))
}

// keptOut matches clients that do not get in.
func keptOut(out *Output, config Config) *rbacconfigv3.Policy {
	var c struct {
		Allowed []string `json:"whitelist"`
		Denied  []string `json:"blacklist"`
	}
	config.decode(&c)
	var ranges []netip.Prefix
	for _, text := range append(c.Allowed, c.Denied...) {
		p, _ := ParseRange(text)
		ranges = append(ranges, p)
	}
	if c.Allowed != nil {
		return anyRequest(notFrom(fromAny(out.from(ranges)...)))
	}
	return anyRequest(out.from(ranges)...)
}
