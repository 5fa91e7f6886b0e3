package promote

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// addressSet holds hosts, which may be wildcards, and the addresses of nodes, in lower case.
type addressSet map[string]bool

// addresses returns the ways in which plugins may name the hosts and nodes of some objects.
func addresses(objects Objects) addressSet {
	all := addressSet{}
	for _, r := range objects {
		names := slices.Concat(r.GetService().GetHosts(), r.GetRoute().GetHosts())
		for _, u := range append([]*musterv1.Upstream{r.GetUpstream(), r.GetService().GetUpstream(), r.GetRoute().GetUpstream()}, r.GetService().GetUpstreams()...) {
			names = append(names, u.GetUpstreamHost())
			for _, n := range u.GetNodes() {
				names = append(names, net.JoinHostPort(n.GetHost(), strconv.Itoa(int(n.GetPort()))))
				if port := n.GetPort(); port == 0 || port == 80 || port == 443 {
					names = append(names, n.GetHost())
				}
			}
		}
		for _, name := range names {
			all[strings.ToLower(name)] = true
		}
	}
	delete(all, "")
	return all
}

// without returns the addresses that another set does not have.
func (s addressSet) without(other addressSet) addressSet {
	rest := addressSet{}
	for address := range s {
		if !other[address] {
			rest[address] = true
		}
	}
	return rest
}

// namedBy reports whether a text is an address of the set, or a URL with one. A host matches with any port.
func (s addressSet) namedBy(text string) bool {
	address, _, _ := strings.Cut(strings.ToLower(strings.TrimSpace(text)), "$") // a variable, such as $uri
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		address = u.Host
	}
	host := (&url.URL{Host: address}).Hostname()
	found := s[address] || s[host]
	for more := true; more && !found; {
		_, host, more = strings.Cut(host, ".")
		found = more && s["*."+host]
	}
	return found
}

// value masks references to secrets, so that they are filled in like secret values. It replaces strings that name a
// host or node of the source by those at the same path.
func (l *localizer) value(path string, v, given, target *structpb.Value) *structpb.Value {
	if text := v.GetStringValue(); resource.IsSecretRef(text) || (text != "" && resource.IsSecretRef(target.GetStringValue())) {
		return structpb.NewStringValue("***")
	}
	if slices.ContainsFunc(itemsOf(v), l.foreign.namedBy) {
		return l.items(path, v, given, target)
	}
	for name, field := range v.GetStructValue().GetFields() {
		v.GetStructValue().Fields[name] = l.value(path+"."+name, field, given.GetStructValue().GetFields()[name], target.GetStructValue().GetFields()[name])
	}
	for i, item := range v.GetListValue().GetValues() {
		v.GetListValue().Values[i] = l.value(fmt.Sprintf("%s[%d]", path, i), item, itemOf(given, i), itemOf(target, i))
	}
	return v
}

// items replaces the source's addresses in a list by the target's, and copies the other items. A list in the file
// is taken whole, as is the target's if the source's has nothing else.
func (l *localizer) items(path string, v, given, target *structpb.Value) *structpb.Value {
	source := itemsOf(v)
	copied := slices.DeleteFunc(slices.Clone(source), l.foreign.namedBy)
	if given != nil || (len(copied) == 0 && target != nil) {
		return cmp.Or(given, target)
	}
	others := slices.DeleteFunc(itemsOf(target), func(item string) bool { return slices.Contains(copied, item) })
	own := slices.DeleteFunc(slices.Clone(others), func(item string) bool { return !l.own.namedBy(item) })
	if len(own) == 0 && len(others) == len(source)-len(copied) {
		own = others
	}
	if len(own) == 0 {
		l.missing = append(l.missing, path)
		return v
	}
	items := slices.Insert(copied, slices.IndexFunc(source, l.foreign.namedBy), own...)
	if v.GetListValue() == nil {
		return structpb.NewStringValue(strings.Join(items, ","))
	}
	list := &structpb.ListValue{}
	for _, item := range items {
		list.Values = append(list.Values, structpb.NewStringValue(item))
	}
	return structpb.NewListValue(list)
}

// itemsOf returns the items of a comma-separated string or of a list of strings. It is nil for other values, and
// for a list with a reference to a secret.
func itemsOf(v *structpb.Value) (items []string) {
	if text := v.GetStringValue(); text != "" {
		for item := range strings.SplitSeq(text, ",") {
			items = append(items, strings.TrimSpace(item))
		}
	}
	for _, item := range v.GetListValue().GetValues() {
		text := item.GetStringValue()
		if text == "" || resource.IsSecretRef(text) {
			return nil
		}
		items = append(items, text)
	}
	return items
}

func itemOf(list *structpb.Value, i int) *structpb.Value {
	if items := list.GetListValue().GetValues(); i < len(items) {
		return items[i]
	}
	return nil
}
