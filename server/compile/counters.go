package compile

import (
	"fmt"
	"slices"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	levels "github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// localLimits returns the objects with a limit that each data plane counts by itself.
func localLimits(parts *iradix.Node[part]) (owners []resource.Key) {
	for _, prefix := range localLimitParts() {
		owners = append(owners, originsOf(partsAt(parts, prefix))...)
	}
	return owners
}

func localLimitParts() (prefixes []string) {
	for _, filter := range []string{"limit-count", "limit-count-429"} {
		prefixes = append(prefixes, "limit-count\x00"+filter+"\x00", "limit-count\x00"+plugin.GlobalPrefix+filter+"\x00")
	}
	return prefixes
}

func hasLocalLimits(parts *iradix.Node[part]) bool {
	return slices.ContainsFunc(localLimitParts(), func(prefix string) bool { return holds(parts, prefix) })
}

// tlsManagers returns how many connection managers serve the group's certificates in the listener https.
func tlsManagers(v state.View) int {
	own, shared := 0, 0
	for e := range v.All(musterv1.Kind_KIND_SSL) {
		switch s := e.Served().GetSsl(); {
		case !serves(s) || ofListeners(s):
		case v.Level() >= levels.Fourth && s.GetClient().GetCa() == "":
			shared = 1
		default:
			own++
		}
	}
	return own + shared
}

// warnOfCounters warns once about a change that makes Envoy count local limits in more places: the
// first limit in a group with certificates, or a certificate that adds a connection manager.
func (t *txn) warnOfCounters() {
	if !hasLocalLimits(t.parts.Root()) {
		return
	}
	first := !hasLocalLimits(t.from.parts.Root())
	if !first && !t.listener {
		return
	}
	managers := tlsManagers(t.view)
	if managers == 0 || !first && managers <= tlsManagers(t.from.usage.view) {
		return
	}
	var causes []resource.Key
	if first {
		causes = localLimits(t.parts.Root())
	} else {
		for e := range t.view.All(musterv1.Kind_KIND_SSL) {
			causes = append(causes, e.Key)
		}
	}
	at := slices.IndexFunc(causes, func(k resource.Key) bool { _, changed := t.changed[k]; return changed })
	if at < 0 {
		return
	}
	where := "HTTP and HTTPS"
	if managers > 1 {
		where = fmt.Sprintf("HTTP and each of %d sets of certificates (docs/capacity.md)", managers)
	}
	t.warn(causes[at], resource.Problems{{
		Object: causes[at], Code: resource.CodeUnsupported, Warning: true,
		Message: "Envoy counts limits with policy local separately for " + where, Hint: "for one counter, use policy group",
	}})
}
