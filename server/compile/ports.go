package compile

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// anyAddress stands for all addresses, those of IPv4 included.
const anyAddress = "::"

// defaultListener is what every group has under this name, unless it has a listener of its own
// with the name as id. No route can name it, so it has no id.
func defaultListener(name string) *musterv1.Listener {
	port := map[string]int32{ListenerHTTP: 9080, ListenerHTTPS: 9443}[name]
	return &musterv1.Listener{Protocol: name, Port: port}
}

// isDefault reports whether a listener stands in the place of a default one, or is it.
func isDefault(l *musterv1.Listener) bool {
	return l.GetId() == "" || l.GetId() == ListenerHTTP || l.GetId() == ListenerHTTPS
}

// listenerName names a listener after the place where it listens, so that another one can take
// the place over: removals go last, and Envoy refuses a second listener with the same address.
func listenerName(l *musterv1.Listener) string {
	port := strconv.Itoa(int(l.GetPort()))
	switch {
	case isDefault(l):
		return cmp.Or(l.GetProtocol(), ListenerHTTP)
	case l.GetAddress() == "":
		return streamPrefix + port
	}
	return streamPrefix + net.JoinHostPort(l.GetAddress(), port)
}

func listener(l *musterv1.Listener) *listenerv3.Listener {
	address := cmp.Or(l.GetAddress(), anyAddress)
	return &listenerv3.Listener{
		Name: listenerName(l),
		Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
			Address:       address,
			Ipv4Compat:    address == anyAddress,
			PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(l.GetPort())},
		}}},
	}
}

// besideListeners are the ports that data planes have beside those of their listeners, unless they
// are started otherwise.
var besideListeners = map[int32]string{7085: "the embedded gateway's status endpoint", 9901: "Envoy's admin interface"}

// ports says who listens on each port, by address.
type ports map[int32]map[string]string

func (p ports) take(l *musterv1.Listener, owner string) {
	if p[l.GetPort()] == nil {
		p[l.GetPort()] = map[string]string{}
	}
	p[l.GetPort()][l.GetAddress()] = owner
}

// owner says who listens where the listener would, empty if nobody does.
func (p ports) owner(l *musterv1.Listener) string {
	at := p[l.GetPort()]
	for _, address := range slices.Sorted(maps.Keys(at)) {
		if address == l.GetAddress() || everywhere(address) || everywhere(l.GetAddress()) {
			return at[address]
		}
	}
	return ""
}

func everywhere(address string) bool {
	a, err := netip.ParseAddr(address)
	return err != nil || a.IsUnspecified()
}

// listeners lists the group's listeners by id, http and https among them, and who listens where.
// Of two with one port the first by id has it.
func (t *txn) listeners() (map[string]*musterv1.Listener, ports) {
	all, taken := map[string]*musterv1.Listener{}, ports{}
	for _, name := range []string{ListenerHTTP, ListenerHTTPS} {
		if _, found := t.view.Get(listenerKey(name)); !found {
			all[name] = defaultListener(name)
			taken.take(all[name], "the listener "+name+", which every group has,")
		}
	}
	for e := range t.view.All(musterv1.Kind_KIND_LISTENER) {
		l := e.Resource.GetListener()
		if owner := cmp.Or(taken.owner(l), besideListeners[l.GetPort()]); owner != "" {
			t.problem(e.Key, resource.Problem{Path: "port", Code: resource.CodeConflict, Message: fmt.Sprintf("%s already listens on port %d", owner, l.GetPort()), Hint: "use another port"})
			continue
		}
		all[e.Key.ID] = l
		taken.take(l, e.Key.String())
	}
	return all, taken
}

func listenerKey(id string) resource.Key {
	return resource.Key{Kind: musterv1.Kind_KIND_LISTENER, ID: id}
}
