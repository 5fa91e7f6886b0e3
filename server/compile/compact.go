package compile

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// Envoy builds every HTTP filter, with all API keys and counters, once for each filter chain. Listeners with TLS are
// therefore compiled in a compact form, in which [wire.SharedFilters] or [wire.SharedManager] replaces the
// filters of most chains.

const (
	// compactMetadata is the key of the listener metadata that marks the compact form.
	compactMetadata = "muster.compact"
	// allShare is a field there, which says that all ssls can share a connection manager. Listeners in the cache of a relay may lack it.
	allShare = "all"
)

// sharedMark returns what replaces the filters of an ssl's chains in a listener.
func sharedMark(l *musterv1.Listener, s *musterv1.Ssl) string {
	if isDefault(l) && !hasClientCA(s) {
		return wire.SharedFilters
	}
	return wire.SharedManager
}

func hasClientCA(s *musterv1.Ssl) bool { return s.GetClient().GetCa() != "" }

// verifiesClients reports whether a compiled chain is that of an ssl with a client CA.
func verifiesClients(c *listenerv3.FilterChain) bool { return c.GetName() != "" }

// compact removes the filters from the chains that can share them. There is one chain for each offer.
//
// The oldest ssl with a client CA and the oldest without keep theirs, so that a new ssl never takes the place of another.
// The first chain is one of those.
func compact(object *musterv1.Listener, l *listenerv3.Listener, offers []offer) {
	mark := &structpb.Struct{Fields: map[string]*structpb.Value{allShare: structpb.NewBoolValue(true)}}
	l.Metadata = withMetadata(l.GetMetadata(), compactMetadata, mark)
	open, verifying := oldestSsl(offers, false), oldestSsl(offers, true)
	leader := cmp.Or(open, verifying)
	var first, rest []*listenerv3.FilterChain
	for i, c := range l.GetFilterChains() {
		s := offers[i].ssl
		if s == leader {
			first = append(first, c)
			continue
		}
		if s != verifying {
			c.Filters = []*listenerv3.Filter{{Name: sharedMark(object, s)}}
		}
		rest = append(rest, c)
	}
	l.FilterChains = append(first, rest...)
}

// oldestSsl returns the oldest ssl with or without a client CA, nil if there is none.
func oldestSsl(offers []offer, withCA bool) *musterv1.Ssl {
	offers = slices.DeleteFunc(slices.Clone(offers), func(o offer) bool { return hasClientCA(o.ssl) != withCA })
	if len(offers) == 0 {
		return nil
	}
	return slices.MinFunc(offers, func(a, b offer) int {
		return cmp.Or(cmp.Compare(a.created, b.created), cmp.Compare(a.ssl.GetId(), b.ssl.GetId()))
	}).ssl
}

// sharesFilters reports whether a chain has the filters of the chain before it.
func sharesFilters(c *listenerv3.FilterChain) bool {
	return isMarked(c, wire.SharedFilters, wire.SharedManager)
}

func isMarked(c *listenerv3.FilterChain, marks ...string) bool {
	return len(c.GetFilters()) == 1 && slices.Contains(marks, c.GetFilters()[0].GetName())
}

// decodeCompact returns nil for a listener that is not in the compact form. all reports whether it has allShare.
// The result has the metadata of a listener without that field, because Envoy drains a listener whose metadata changes.
func decodeCompact(body []byte) (l *listenerv3.Listener, all bool, err error) {
	if !bytes.Contains(body, []byte(compactMetadata)) {
		return nil, false, nil
	}
	l = &listenerv3.Listener{}
	if err := proto.Unmarshal(body, l); err != nil {
		return nil, false, fmt.Errorf("compile: listener: %w", err)
	}
	entries := l.GetMetadata().GetFilterMetadata()
	mark := entries[compactMetadata]
	if mark == nil {
		return nil, false, nil
	}
	entries[compactMetadata] = &structpb.Struct{}
	if l.GetName() != ListenerHTTPS {
		delete(entries, compactMetadata)
	}
	if len(entries) == 0 {
		l.Metadata = nil
	}
	return l, mark.GetFields()[allShare].GetBoolValue(), nil
}

// expand gives the chains that share filters their own. If the result is too large, it leaves a listener that
// Envoy rejects by the name of a filter, so that Envoy keeps the last one and its status says why.
func expand(l *listenerv3.Listener) {
	if proto.Size(l)+expansionOf(l, wire.SharedFilters, wire.SharedManager) > maxListener {
		l.FilterChains = []*listenerv3.FilterChain{{Filters: []*listenerv3.Filter{{
			Name: "too many ssls for this Envoy or its bootstrap: use Envoy 1.40, and write the bootstrap again with `muster bootstrap envoy`, without --separate-ssls",
		}}}}
		return
	}
	var filters []*listenerv3.Filter
	for _, c := range l.GetFilterChains() {
		if sharesFilters(c) {
			c.Filters = filters
		} else {
			filters = c.GetFilters()
		}
	}
}

// expansionOf returns how many bytes the filters of the chains with one of the marks take.
func expansionOf(l *listenerv3.Listener, marks ...string) (size int) {
	each := 0
	for _, c := range l.GetFilterChains() {
		if isMarked(c, marks...) {
			size += each
		} else if !sharesFilters(c) {
			each = proto.Size(&listenerv3.FilterChain{Filters: c.GetFilters()})
		}
	}
	return size
}
