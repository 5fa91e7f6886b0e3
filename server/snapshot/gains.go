package snapshot

import (
	"slices"
	"strings"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/wire"
)

// gainsVariant is the key of a result of OnlyGainsCertificates: the set itself for true, nil for false.
type gainsVariant struct{ from wire.Digest }

// OnlyGainsCertificates reports whether a set of listeners differs from an earlier one only by further certificates
// without client CAs. Apart from the certificate, a connection that the earlier listeners accept is then treated the
// same by both, and the earlier ones refer to nothing that the later ones do not. In doubt the result is false.
func (t *Set) OnlyGainsCertificates(from *Set) bool {
	return t.variants.get(gainsVariant{from.digest}, func() *Set {
		for name, r := range t.compare(from) {
			if before, _ := from.Get(name); r == nil || before == nil || !onlyGains(before.Body, r.Body) {
				return nil
			}
		}
		return t
	}) != nil
}

// onlyGains is OnlyGainsCertificates for the bodies of two listeners.
func onlyGains(from, to []byte) bool {
	before, after := outlineOf(from), outlineOf(to)
	if before == nil || after == nil || !proto.Equal(before.rest, after.rest) {
		return false
	}
	gained := false
	for key, was := range before.chains {
		if is := after.chains[key]; !slices.EqualFunc(was, is, equalChains) {
			if !slices.EqualFunc(was, is, keepsCertificates) {
				return false
			}
			gained = true
		}
	}
	for key, is := range after.chains {
		if _, known := before.chains[key]; !known {
			if key.chain != "" || !before.servesAlike(key.serverName, is) {
				return false
			}
			gained = true
		}
	}
	return gained
}

// outline is a listener, taken apart by server names.
type outline struct {
	rest   *listenerv3.Listener // without the chains, and without what its matcher does with the keys below
	chains map[chainKey][]*listenerv3.FilterChain
}

// chainKey is a server name, or empty for all other names. A chain that a matcher does not select by
// the server name alone has its own name as the key.
type chainKey struct{ serverName, chain string }

// outlineOf returns nil for a listener that it does not understand.
func outlineOf(body []byte) *outline {
	l := &listenerv3.Listener{}
	if proto.Unmarshal(body, l) != nil {
		return nil
	}
	chains := l.GetFilterChains()
	l.FilterChains = nil
	o := &outline{rest: l, chains: make(map[chainKey][]*listenerv3.FilterChain, len(chains))}
	if l.GetFilterChainMatcher() != nil {
		if !o.addByMatcher(chains) {
			return nil
		}
		return o
	}
	for _, c := range chains {
		names := c.GetFilterChainMatch().GetServerNames()
		if len(names) == 0 {
			names = []string{""}
		} else {
			c.FilterChainMatch.ServerNames = nil
		}
		for _, name := range names {
			key := chainKey{serverName: name}
			o.chains[key] = append(o.chains[key], c)
		}
	}
	return o
}

// addByMatcher adds the chains of a listener whose matcher begins with the server name, and reports whether it does.
func (o *outline) addByMatcher(chains []*listenerv3.FilterChain) bool {
	matcher, names := o.rest.GetFilterChainMatcher(), &xdsmatcherv3.ServerNameMatcher{}
	custom := matcher.GetMatcherTree().GetCustomMatch()
	byName := make(map[string]*listenerv3.FilterChain, len(chains))
	for _, c := range chains {
		byName[c.GetName()] = c
	}
	if custom.GetTypedConfig().UnmarshalTo(names) != nil || len(byName) != len(chains) {
		return false
	}
	selected := make(map[*listenerv3.FilterChain]bool, len(chains))
	// add reports whether a match names a chain. Any other stays in the matcher, and so must not change.
	add := func(match *xdsmatcherv3.Matcher_OnMatch, serverNames ...string) bool {
		name := &wrapperspb.StringValue{}
		var c *listenerv3.FilterChain
		if match.GetAction().GetTypedConfig().UnmarshalTo(name) == nil && !match.GetKeepMatching() {
			c = byName[name.GetValue()]
		}
		selected[c] = true
		for _, serverName := range serverNames {
			key := chainKey{serverName: serverName}
			o.chains[key] = append(o.chains[key], c)
		}
		return c != nil
	}
	names.DomainMatchers = slices.DeleteFunc(names.DomainMatchers, func(d *xdsmatcherv3.ServerNameMatcher_DomainMatcher) bool {
		return add(d.GetOnMatch(), d.GetDomains()...)
	})
	if matcher.GetOnNoMatch() != nil && add(matcher.GetOnNoMatch(), "") {
		matcher.OnNoMatch = nil
	}
	for _, c := range chains {
		if !selected[c] {
			o.chains[chainKey{chain: c.GetName()}] = []*listenerv3.FilterChain{c}
		}
	}
	var err error
	custom.TypedConfig.Value, err = proto.MarshalOptions{Deterministic: true}.Marshal(names)
	return err == nil
}

// servesAlike reports whether the chains of a new server name differ only by their certificates from those that serve
// the name so far. If none does, any name's will do: new filters would be a new route.
func (o *outline) servesAlike(serverName string, chains []*listenerv3.FilterChain) bool {
	alike := func(others []*listenerv3.FilterChain) bool { return slices.EqualFunc(others, chains, alikeChains) }
	for suffix, more := serverName, true; more; {
		_, suffix, more = strings.Cut(suffix, ".")
		if others, ok := o.chains[chainKey{serverName: "*." + suffix}]; ok {
			return alike(others)
		}
	}
	for _, all := range [...]string{"*", ""} {
		if others, ok := o.chains[chainKey{serverName: all}]; ok {
			return alike(others)
		}
	}
	if o.rest.GetDefaultFilterChain() != nil {
		return false
	}
	for key, others := range o.chains {
		if key.chain == "" && alike(others) {
			return true
		}
	}
	return false
}

func equalChains(a, b *listenerv3.FilterChain) bool { return proto.Equal(a, b) }

// alikeChains reports whether two chains end TLS without client CAs, and differ only by their names and certificates.
func alikeChains(a, b *listenerv3.FilterChain) bool {
	restA, _ := withoutCertificates(a)
	restB, _ := withoutCertificates(b)
	return restA != nil && proto.Equal(restA, restB)
}

// keepsCertificates reports whether a chain is unchanged, or has only gained certificates.
func keepsCertificates(was, is *listenerv3.FilterChain) bool {
	if proto.Equal(was, is) {
		return true
	}
	_, had := withoutCertificates(was)
	_, has := withoutCertificates(is)
	if len(has) <= len(had) || was.GetName() != is.GetName() || !alikeChains(was, is) {
		return false
	}
	return !slices.ContainsFunc(had, func(old *tlsv3.SdsSecretConfig) bool {
		return !slices.ContainsFunc(has, func(s *tlsv3.SdsSecretConfig) bool { return proto.Equal(s, old) })
	})
}

// withoutCertificates returns a copy of a chain without its name and its certificates, and those. The copy
// is nil unless the chain ends TLS with discovered certificates and does not verify clients.
func withoutCertificates(c *listenerv3.FilterChain) (*listenerv3.FilterChain, []*tlsv3.SdsSecretConfig) {
	context := &tlsv3.DownstreamTlsContext{}
	if c.GetTransportSocket().GetTypedConfig().UnmarshalTo(context) != nil {
		return nil, nil
	}
	common := context.GetCommonTlsContext()
	certificates := common.GetTlsCertificateSdsSecretConfigs()
	if len(certificates) == 0 || context.GetRequireClientCertificate().GetValue() || common.GetValidationContextType() != nil {
		return nil, nil
	}
	common.TlsCertificateSdsSecretConfigs = nil
	bare, err := proto.MarshalOptions{Deterministic: true}.Marshal(context)
	if err != nil {
		return nil, nil
	}
	c = proto.CloneOf(c)
	c.Name, c.GetTransportSocket().GetTypedConfig().Value = "", bare
	return c, certificates
}
