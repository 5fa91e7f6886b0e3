package release

import (
	"net/netip"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Release 0.7 refuses some combinations of fields that it knows, which previous.txt cannot say.
const _ = uint(8 - Current)

// newCombination returns the path of a field that release 0.7 cannot compile beside an upstream's other fields, or "".
func newCombination(u *musterv1.Upstream) string {
	active, tls := u.GetChecks().GetActive(), slices.Contains([]string{"https", "grpcs", "tls"}, u.GetScheme())
	if (!tls && active.GetType() == "https") || (tls && active.GetType() == "http" && active.GetPort() != 0) {
		return ".checks.active.type"
	}
	if !tls || u.GetScheme() == "tls" || u.GetPassHost() != "node" || u.GetTls().GetSni() != "" {
		return ""
	}
	names, hasPort := map[string]bool{}, false
	for _, n := range u.GetNodes() {
		if _, notIP := netip.ParseAddr(strings.Trim(n.GetHost(), "[]")); notIP != nil {
			names[n.GetHost()] = true
			hasPort = hasPort || (n.GetPort() != 0 && n.GetPort() != 443)
		}
	}
	if len(names) > 1 && hasPort {
		return ".pass_host"
	}
	return ""
}
