package compile

import (
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// Headers with which an upstream learns about the client.
const (
	forwardedFor   = "x-forwarded-for"
	forwardedProto = "x-forwarded-proto"
	forwardedHost  = "x-forwarded-host"
	forwardedPort  = "x-forwarded-port"
	realIP         = "x-real-ip"
)

// earlyMutations remove what a client may not say about itself and write what the gateway
// knows, before the request is routed. proxies are those that the connection comes from, nil for
// clients. Every request pays for each mutation, and most for those with CEL.
func earlyMutations(proxies *musterv1.TrustedProxies) []*mutationrulesv3.HeaderMutation {
	all := []*mutationrulesv3.HeaderMutation{removeForged(proxies != nil), removeHeader("forwarded")}
	if proxies == nil {
		all = append(all, setHeader(forwardedProto, wire.SchemeFormat)) // Envoy writes it where it is still missing
	}
	const peer = "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"
	if header := ownHeaderOf(proxies); header != "" {
		// The proxy's own header counts, not X-Forwarded-For. Without it the client is the
		// proxy.
		all = append(all, setHeader(scratchHeader, peer), appendHeader(forwardedFor, "%REQ("+header+"?"+scratchHeader+")%"), removeHeader(scratchHeader))
	}
	if proxies != nil {
		all = append(all, setHeader(forwardedFor, plugin.WithoutClientPort(max(uint32(proxies.GetHops()), 1)-1)))
	}
	local := addHeader(forwardedPort, "%DOWNSTREAM_LOCAL_PORT%")
	if proxies == nil {
		// A direct client usually names the local port, which needs no regex. The route key holds it until it is written below.
		all = append(all, setHeader(wire.RouteKeyHeader, ":%DOWNSTREAM_LOCAL_PORT%"), local, setHeader(forwardedPort, "%CEL("+wire.OtherPortExpression+")%"))
	} else {
		all = append(all, addHeader(forwardedPort, "%CEL("+wire.PortExpression+")%"), local)
	}
	all = append(all,
		setHeader(wire.HostHeader, "%CEL("+wire.BytewiseHostExpression+")%"),
		setHeader(wire.PathHeader, strictPathFormat),
		setHeader(wire.RouteKeyHeader, "%REQ("+wire.HostHeader+")%%REQ("+wire.PathHeader+")%"),
		addHeader(forwardedHost, "%REQ(:AUTHORITY)%"),
	)
	if appendsPeer(proxies) {
		all = append(all, appendHeader(forwardedFor, peer))
	}
	return append(all, addHeader(wire.ChunkedHeader, "%REQ(transfer-encoding)%"))
}

// ownHeaderOf returns the header in which proxies name the client, "" for X-Forwarded-For.
func ownHeaderOf(proxies *musterv1.TrustedProxies) string {
	if header := lower(proxies.GetHeader()); header != forwardedFor {
		return header
	}
	return ""
}

// appendsPeer reports whether X-Forwarded-For gets the connection's address. The header gets
// exactly one entry, which its variable and real-ip pass over.
func appendsPeer(proxies *musterv1.TrustedProxies) bool {
	return ownHeaderOf(proxies) == ""
}

// scratchHeader holds a value between two mutations.
const scratchHeader = wire.PrivateHeaderPrefix + "said"

// removeHeader removes a header that only the gateway may write, since limits, hashing and
// upstreams trust it.
func removeHeader(header string) *mutationrulesv3.HeaderMutation {
	return &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: header}}
}

// addHeader adds a header that is missing. An empty value adds none.
func addHeader(header, value string) *mutationrulesv3.HeaderMutation {
	return mutation(header, value, corev3.HeaderValueOption_ADD_IF_ABSENT)
}

func setHeader(header, value string) *mutationrulesv3.HeaderMutation {
	return mutation(header, value, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
}

func appendHeader(header, value string) *mutationrulesv3.HeaderMutation {
	return mutation(header, value, corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD)
}

func mutation(header, value string, action corev3.HeaderValueOption_HeaderAppendAction) *mutationrulesv3.HeaderMutation {
	return &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Append{Append: headerOption(header, value, action)}}
}

func headerOption(header, value string, action corev3.HeaderValueOption_HeaderAppendAction) *corev3.HeaderValueOption {
	return &corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: header, Value: value}, AppendAction: action}
}

// removeForged takes out the headers that only the gateway may write, and those that an upstream
// behind CGI, WSGI or PHP could not tell from one about the client: there every character but
// letters and digits becomes an underscore. Other headers with underscores pass.
func removeForged(ofProxy bool) *mutationrulesv3.HeaderMutation {
	own := append(plugin.PrivateHeaders(), wire.PrivateHeaderPrefix+".*")
	read := []string{forwardedFor, forwardedProto, realIP, externalAddress}
	if ofProxy {
		read = append(read, forwardedHost, forwardedPort)
	} else {
		own = append(own, forwardedHost, forwardedPort)
	}
	// With an anchored first letter, RE2 passes other names over without running its automaton.
	for _, names := range [][]string{own, read} {
		for i := range names {
			names[i] = strings.TrimPrefix(names[i], "x")
		}
	}
	alike := "^x(?:" + lookalikes(own, false) + "|" + lookalikes(read, true) + ")"
	return &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_RemoveOnMatch_{
		RemoveOnMatch: &mutationrulesv3.HeaderMutation_RemoveOnMatch{KeyMatcher: &matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: alike}},
		}},
	}}
}

// lookalikes matches names with at least one other character in place of a dash, if dashed, else
// with any character there. Names that begin alike share their beginning, since the expression
// stands in each filter chain.
func lookalikes(names []string, dashed bool) string {
	rests := map[string][]string{} // by first word
	var firsts, all []string
	for _, name := range names {
		first, rest, _ := strings.Cut(name, "-")
		if rests[first] == nil {
			firsts = append(firsts, first)
		}
		rests[first] = append(rests[first], rest)
	}
	for _, first := range firsts {
		rest := rests[first]
		switch {
		case rest[0] == "" && dashed: // no dash was left to stand for another character
		case rest[0] == "":
			all = append(all, first)
		case dashed:
			all = append(all, first+`[^a-z0-9-]`+lookalikes(rest, false))
			if later := lookalikes(rest, true); later != "" {
				all = append(all, first+"-"+later)
			}
		default:
			all = append(all, first+`[\W_]`+lookalikes(rest, false))
		}
	}
	if len(all) < 2 {
		return strings.Join(all, "")
	}
	return "(?:" + strings.Join(all, "|") + ")"
}
