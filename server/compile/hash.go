package compile

import (
	"fmt"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// callerHash is the header that chash takes in place of a hidden credential, because data planes choose a node after they have
// removed the credential. The node gets whatever is hashed, so the value is only the name of the consumer or user.
const callerHash = wire.PrivateHeaderPrefix + "hash"

// hashedVariables returns the variables in the key of chash that could hold a credential, as plugin.Canonical has them.
func hashedVariables(u *musterv1.Upstream) (variables []string) {
	if u.GetType() != "chash" {
		return nil
	}
	names := append(catalog.References(u.GetKey()), u.GetKey())
	if u.GetHashOn() == "header" {
		names = []string{"http_" + strings.TrimPrefix(u.GetKey(), "http_")}
	}
	for _, name := range names {
		if strings.HasPrefix(name, "http_") || strings.HasPrefix(name, "arg_") {
			variables = append(variables, plugin.Canonical(name))
		}
	}
	return variables
}

// withCaller adds the policy for callerHash. It changes no hash on routes that do not write the header.
func (u *upstream) withCaller(policies []*routev3.RouteAction_HashPolicy) []*routev3.RouteAction_HashPolicy {
	if len(policies) == 0 || len(hashedVariables(u.Upstream)) == 0 {
		return policies
	}
	return append(policies, hashHeader(callerHash))
}

// mayLackKey reports whether chash can find nothing to hash in a request. A cookie that data planes set is never missing.
func mayLackKey(u *musterv1.Upstream, tuning plugin.Tuning) bool {
	always := []string{"remote_addr", "uri", "request_uri", "host", "http_host", "scheme", "method", "request_method", "args", "query_string"}
	return u.GetType() == "chash" && tuning.Cookie == nil && !slices.ContainsFunc(always, func(variable string) bool { return hashes(u, variable) })
}

// withFallback has a request without the key hashed by its address. A terminal policy ends the list if
// it or an earlier one has found a value.
func (u *upstream) withFallback(policies []*routev3.RouteAction_HashPolicy) []*routev3.RouteAction_HashPolicy {
	if len(policies) == 0 || !mayLackKey(u.Upstream, u.tuning) {
		return policies
	}
	policies[len(policies)-1].Terminal = true
	return append(policies, u.hashVariable("remote_addr")...)
}

// hashPolicy returns the policies for the key of chash.
func (u *upstream) hashPolicy() []*routev3.RouteAction_HashPolicy {
	key := u.GetKey()
	if key == "" && u.GetHashOn() != "consumer" && u.GetHashOn() != "" && u.GetHashOn() != "vars" {
		u.problem(resource.CodeRequired, "key", "chash needs a key", "")
		return nil
	}
	switch u.GetHashOn() {
	case "", "vars":
		if key == "" {
			key = "remote_addr"
		}
		return u.hashVariable(key)
	case "header":
		return u.hashVariable("http_" + strings.TrimPrefix(key, "http_"))
	case "cookie":
		return u.hashVariable("cookie_" + strings.TrimPrefix(key, "cookie_"))
	case "consumer":
		return []*routev3.RouteAction_HashPolicy{hashHeader(plugin.ConsumerHeader)}
	case "vars_combinations":
		var policies []*routev3.RouteAction_HashPolicy
		if rest := catalog.Expand(key, func(string) string { return "" }); strings.Contains(rest, "$") {
			u.problem(resource.CodeInvalid, "key", fmt.Sprintf("%q is not a combination of variables", key), "for example $remote_addr$http_x_tenant")
			return nil
		}
		names := catalog.References(key)
		for _, name := range names {
			policies = append(policies, u.hashVariable(name)...)
		}
		if len(names) == 0 {
			u.problem(resource.CodeInvalid, "key", "the combination names no variable", "for example $remote_addr$http_x_tenant")
		}
		return policies
	}
	u.problem(resource.CodeInvalid, "hash_on", fmt.Sprintf("hash_on %q does not exist", u.GetHashOn()), "vars, header, cookie, consumer or vars_combinations")
	return nil
}

// hashVariable returns the policies for a variable. One that finds no value adds nothing to the
// hash, so all spellings of a header hash alike.
func (u *upstream) hashVariable(name string) []*routev3.RouteAction_HashPolicy {
	v := catalog.VariableNamed(name)
	if !v.UsableIn(catalog.InHashKeys) {
		u.problem(resource.CodeUnsupported, "key", fmt.Sprintf("Envoy cannot hash the variable %q", name), "supported variables are "+catalog.VariablesIn(catalog.InHashKeys))
		return nil
	}
	pathWithout := func(regex string) *routev3.RouteAction_HashPolicy {
		p := hashHeader(":path")
		p.GetHeader().RegexRewrite = &matcherv3.RegexMatchAndSubstitute{Pattern: &matcherv3.RegexMatcher{Regex: regex}}
		return p
	}
	var policies []*routev3.RouteAction_HashPolicy
	if v.IsForwardedFor() && !u.proxyless {
		// Without a comma only the client's address is there, which APISIX hashes in that case too.
		p := hashHeader(forwardedFor)
		p.GetHeader().RegexRewrite = &matcherv3.RegexMatchAndSubstitute{Pattern: &matcherv3.RegexMatcher{Regex: `,[^,]*$`}}
		return append(policies, p)
	}
	switch v.Name {
	case "remote_addr":
		return append(policies, &routev3.RouteAction_HashPolicy{PolicySpecifier: &routev3.RouteAction_HashPolicy_ConnectionProperties_{
			ConnectionProperties: &routev3.RouteAction_HashPolicy_ConnectionProperties{SourceIp: true},
		}})
	case "uri":
		return append(policies, pathWithout(`\?.*`))
	case "args", "query_string":
		return append(policies, pathWithout(`^[^?]*\??`))
	case "arg_":
		return append(policies, &routev3.RouteAction_HashPolicy{PolicySpecifier: &routev3.RouteAction_HashPolicy_QueryParameter_{
			QueryParameter: &routev3.RouteAction_HashPolicy_QueryParameter{Name: v.Param},
		}})
	case "cookie_":
		p := hashCookie(v.Param)
		if u.tuning.Cookie != nil {
			proto.Merge(p.GetCookie(), u.tuning.Cookie)
		}
		return append(policies, p)
	}
	for _, header := range catalog.Spellings(v.Header()) {
		policies = append(policies, hashHeader(header))
	}
	return policies
}

func hashHeader(name string) *routev3.RouteAction_HashPolicy {
	return &routev3.RouteAction_HashPolicy{PolicySpecifier: &routev3.RouteAction_HashPolicy_Header_{
		Header: &routev3.RouteAction_HashPolicy_Header{HeaderName: name},
	}}
}

func hashCookie(name string) *routev3.RouteAction_HashPolicy {
	return &routev3.RouteAction_HashPolicy{PolicySpecifier: &routev3.RouteAction_HashPolicy_Cookie_{
		Cookie: &routev3.RouteAction_HashPolicy_Cookie{Name: name},
	}}
}
