package impact

import (
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// This file finds the changes of server names, nodes and settings that the counts of routes do not show.

// serverNames returns the names for which a view has a certificate, in lower case.
func serverNames(view state.View) map[string]bool {
	names := map[string]bool{}
	for e := range view.All(musterv1.Kind_KIND_SSL) {
		for _, name := range servedNames(e) {
			names[strings.ToLower(name)] = true
		}
	}
	return names
}

// servedNames returns the snis of an entry, which may be nil, if it is an enabled ssl.
func servedNames(e *state.Entry) []string {
	if ssl := resourceOf(e).GetSsl(); ssl != nil && (ssl.Status == nil || ssl.GetStatus() != 0) {
		return ssl.GetSnis()
	}
	return nil
}

// sniPatterns returns the entries of snis that match a server name, except the default.
func sniPatterns(name string) []string {
	name = strings.ToLower(name)
	_, domain, _ := strings.Cut(name, ".")
	return []string{name, "*." + domain}
}

// lostName returns a server name of a changed ssl that has no certificate afterwards, or "".
func (k *classifier) lostName(c state.Change) string {
	for _, name := range servedNames(c.Before) {
		if !slices.ContainsFunc(sniPatterns(name), func(pattern string) bool { return k.names[pattern] }) {
			return name
		}
	}
	return ""
}

// untriedBackup names a new node that gets requests only when others fail, and has no active checks, or returns "".
func untriedBackup(c state.Change) string {
	if c.Before == nil {
		return ""
	}
	known, nodes := backupsOf(c.Before), backupsOf(c.After)
	for _, address := range slices.Sorted(maps.Keys(nodes)) {
		if _, old := known[address]; nodes[address] && !old {
			return "no request and no check tries the backup node " + address
		}
	}
	return ""
}

// backupsOf tells for each node in an entry, which may be nil, whether it is a backup without active checks.
func backupsOf(e *state.Entry) map[string]bool {
	r, nodes := resourceOf(e), map[string]bool{}
	for _, u := range append([]*musterv1.Upstream{r.GetUpstream(), r.GetRoute().GetUpstream(), r.GetService().GetUpstream()}, r.GetService().GetUpstreams()...) {
		if len(u.GetNodes()) == 0 {
			continue
		}
		first := slices.MaxFunc(u.GetNodes(), func(a, b *musterv1.Node) int { return int(a.GetPriority()) - int(b.GetPriority()) })
		for _, n := range u.GetNodes() {
			nodes[net.JoinHostPort(n.GetHost(), strconv.Itoa(int(n.GetPort())))] = n.GetPriority() < first.GetPriority() && u.GetChecks().GetActive() == nil
		}
	}
	return nodes
}

// unmeasuredSettings returns the settings of an entry, which may be nil, without those that show in outcomes.
func unmeasuredSettings(e *state.Entry) *musterv1.Settings {
	s := &musterv1.Settings{}
	proto.Merge(s, resourceOf(e).GetSettings())
	s.ProxyProtocol, s.ProxyProtocolAddresses, s.Charset = nil, nil, ""
	return s
}
