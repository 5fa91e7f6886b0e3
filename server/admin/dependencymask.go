package admin

import (
	"bytes"
	"cmp"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"

	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/disk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/wire"
)

var (
	// addressInText matches a host, with its port or as a URL without a path.
	addressInText = regexp.MustCompile(`(?:\w+://)?(?:\[[\w:.%]+\]|[\w.-]+)(?::\d+)?`)
	// publicFault matches the parts of causes that say nothing about an address.
	publicFault = regexp.MustCompile(`connection re\w+|no such host|i/o timeout|deadline exceeded|failed to verify certificate|responded with \d{3}|lists no (?:healthy )?instance|WRONGPASS|NOAUTH|NOPERM|calls fail to connect[a-z ,]+500 or above`)
)

// maskDependencies hides the addresses that may come from secrets in what a group's data planes report.
func maskDependencies(g *state.Group, planes []*musterv1.DataPlane) {
	if !slices.ContainsFunc(planes, func(dp *musterv1.DataPlane) bool { return len(dp.GetFailingDependencies()) > 0 }) {
		return
	}
	secret := map[string]bool{} // by host
	for _, ref := range onBothSides(g, state.View.SecretRefs) {
		value, _ := secretOf(g, ref)
		secret[hostOf(value)] = true
	}
	if len(secret) == 0 {
		return
	}
	// A data plane may still report the previous value of a secret, so a host must be known to be public.
	public := map[string]bool{"memory": true, "connections": true, "keys": true} // agents report these in place of an address
	text := sync.OnceValue(func() []byte { return publicText(g) })
	hidden := func(address string) bool {
		host := hostOf(address)
		if _, known := public[host]; !known {
			public[host] = !secret[host] && mentions(text(), host)
		}
		return !public[host]
	}
	queries := sync.OnceValue(func() map[string]bool { return publicQueries(g) })
	isPublic := func(d *musterv1.FailingDependency) bool {
		switch kind := d.GetKind(); {
		case kind == disk.Kind, kind == wire.FailingLog, kind == codeconfig.DependencyKind, kind == discovery.RegistryKind, wire.IsOverload(kind):
			return true // its address is a directory, a stream, a plugin, a setting or a resource of the machine
		case kind == discovery.ServiceKind:
			return queries()[d.GetAddress()]
		}
		return !slices.ContainsFunc(strings.Split(d.GetAddress(), ","), hidden) &&
			!slices.ContainsFunc(addressInText.FindAllString(d.GetCause(), -1), func(word string) bool { return secret[hostOf(word)] })
	}
	for _, dp := range planes {
		dp.FailingDependencies = slices.Clone(dp.GetFailingDependencies()) // the registry shares them
		for i, d := range dp.FailingDependencies {
			if !isPublic(d) {
				// A cause can also have the IP address, or the names in a certificate.
				cause := cmp.Or(publicFault.FindString(d.GetCause()), "see the data plane's log")
				dp.FailingDependencies[i] = &musterv1.FailingDependency{Kind: d.GetKind(), Address: "***", Cause: cause, Since: d.GetSince()}
			}
		}
	}
}

// hostOf returns the host of a URL or an address, in lower case.
func hostOf(address string) string {
	if _, rest, isURL := strings.Cut(address, "://"); isURL {
		address = rest[:strings.IndexAny(rest+"/", "/?#")]
		address = address[strings.LastIndexByte(address, '@')+1:]
	}
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	return strings.ToLower(strings.Trim(address, "[]"))
}

// mentions reports whether text contains a host other than as a part of a longer one.
func mentions(text []byte, host string) bool {
	partOfHost := func(i int) bool {
		return i >= 0 && i < len(text) && (wire.Unreserved(text[i]) || (text[i] == ':' && strings.Contains(host, ":")))
	}
	for at := 0; at < len(text); at++ {
		found := bytes.Index(text[at:], []byte(host))
		if found < 0 {
			break
		}
		if at += found; !partOfHost(at-1) && !partOfHost(at+len(host)) {
			return true
		}
	}
	return false
}

// sidesOf returns the view of a group, and during a rollout also that of its stable side.
func sidesOf(g *state.Group) []state.View {
	if g.Rollout() == nil {
		return []state.View{g.View()}
	}
	return []state.View{g.View(), g.Stable().View()}
}

// publicQueries returns the addresses that data planes report for a group's queries, unless a part is from a secret.
func publicQueries(g *state.Group) map[string]bool {
	public := map[string]bool{discovery.OtherServices: true}
	for _, v := range sidesOf(g) {
		for e := range v.Entries() {
			for _, use := range discovery.Uses(e.Resource) { // which has the references instead of their values
				public[use.Query.StatusAddress()] = true
			}
		}
	}
	return public
}

// publicText returns the strings of a group's objects, without their referenced secrets, and its discovery
// documents, in lower case.
func publicText(g *state.Group) []byte {
	var text []byte
	for _, v := range sidesOf(g) {
		for at := range v.Documents() {
			document, _ := v.Secret(at)
			text = append(append(text, document...), ' ')
		}
		for e := range v.Entries() {
			_ = protorange.Range(e.Resource.ProtoReflect(), func(p protopath.Values) error { // only this function could fail it
				last := p.Index(-1)
				if last.Step.Kind() == protopath.MapIndexStep {
					text = append(append(text, last.Step.MapIndex().String()...), ' ')
				}
				if s, isString := last.Value.Interface().(string); isString {
					text = append(append(text, s...), ' ')
				}
				return nil
			})
		}
	}
	return bytes.ToLower(text)
}
