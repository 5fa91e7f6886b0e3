package compile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// localLimitParts begin the places of the limits that each data plane counts by itself: those of routes,
// global rules and consumers. Some filters' names continue with a status.
var localLimitParts = []string{
	"limit-count\x00limit-count",
	"limit-count\x00" + plugin.GlobalPrefix + "limit-count",
	"limit-count\x00consumer-limit-count",
	"\x00" + plugin.OwnCounters + "\x00",
}

func hasLocalLimits(parts *radix.Node[part]) bool {
	return slices.ContainsFunc(localLimitParts, func(prefix string) bool { return holds(parts, prefix) })
}

func isLocalLimit(at string) bool {
	return slices.ContainsFunc(localLimitParts, func(prefix string) bool { return strings.HasPrefix(at, prefix) })
}

// managers counts Envoy's connection managers, each of which has its own counters.
type managers struct {
	plain, tls int
	proxies    bool // each has a copy for trusted proxies
}

// managerKinds are the kinds of objects that can add a connection manager.
var managerKinds = []musterv1.Kind{musterv1.Kind_KIND_SSL, musterv1.Kind_KIND_LISTENER, musterv1.Kind_KIND_SETTINGS, musterv1.Kind_KIND_GLOBAL_RULE}

func managersOf(v state.View, parts *radix.Node[part]) managers {
	settings, found := v.Get(resource.SettingsKey())
	m := managers{proxies: (found && settings.Resource.GetSettings().GetTrustedProxies() != nil) || holds(parts, proxyParts)}
	all := map[string]*musterv1.Listener{ListenerHTTP: defaultListener(ListenerHTTP), ListenerHTTPS: defaultListener(ListenerHTTPS)}
	for e := range v.All(musterv1.Kind_KIND_LISTENER) {
		all[e.Key.ID] = e.Resource.GetListener()
	}
	for _, l := range all {
		if l.GetProtocol() == ListenerHTTPS {
			m.tls += tlsManagers(v, l)
		} else if !resource.ForConnections(l) {
			m.plain++
		}
	}
	return m
}

// tlsManagers returns how many connection managers serve the certificates of a listener.
func tlsManagers(v state.View, l *musterv1.Listener) int {
	for e := range v.All(musterv1.Kind_KIND_SSL) {
		if s := e.Served().GetSsl(); serves(s) && offered(l, e.Key.ID) && (!ofListeners(s) || len(l.GetSslIds()) > 0) {
			return 1
		}
	}
	return 0
}

func (m managers) total() int {
	if m.proxies {
		return 2 * (m.plain + m.tls)
	}
	return m.plain + m.tls
}

// String lists what is counted separately.
func (m managers) String() string {
	where := "HTTP"
	if m.plain > 1 {
		where = fmt.Sprintf("each of %d HTTP listeners", m.plain)
	}
	if m.tls == 1 {
		where += " and HTTPS"
	} else if m.tls > 1 {
		where += fmt.Sprintf(" and each of %d sets of certificates (%s)", m.tls, manual.URL("docs/reference/limits.md"))
	}
	switch {
	case !m.proxies:
		return where
	case m.plain+m.tls == 1:
		return "trusted proxies and other clients"
	}
	return where + ", and again for trusted proxies"
}

// warnOfCounters warns once about a change that makes Envoy count local limits in more places: the
// first limit in a group with several connection managers, or an object that adds one.
func (t *txn) warnOfCounters() {
	first := !hasLocalLimits(t.from.parts.Root())
	if !hasLocalLimits(t.parts.Root()) || (!first && !t.listener) {
		return
	}
	now := managersOf(t.view, t.parts.Root())
	if now.total() <= 1 || (!first && now.total() <= managersOf(t.from.usage.view, t.from.parts.Root()).total()) {
		return
	}
	causes := slices.DeleteFunc(slices.Collect(maps.Keys(t.changed)), func(k resource.Key) bool {
		if first {
			parts, _ := t.partsOf.Get([]byte(k.String()))
			return !slices.ContainsFunc(parts, isLocalLimit)
		}
		return !slices.Contains(managerKinds, k.Kind)
	})
	if len(causes) == 0 {
		return
	}
	cause := slices.MinFunc(causes, func(a, b resource.Key) int { return cmp.Compare(a.String(), b.String()) })
	t.warn(cause, resource.Problems{{
		Object: cause, Code: resource.CodeUnsupported, Warning: true,
		Message: "Envoy counts limits with policy local separately for " + now.String(), Hint: "for one counter, use policy group",
	}})
}
