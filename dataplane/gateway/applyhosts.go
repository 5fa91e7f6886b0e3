package gateway

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/wire"
)

// virtualHosts adds the virtual hosts of VHDS to the domains of their route
// configurations. Removals come first, so that a domain can move to another host.
func (c *change) virtualHosts() {
	t := c.u.Types[dataplane.VirtualHostType]
	if len(t.Upsert)+len(t.Remove) == 0 {
		return
	}
	compiled := c.compileHosts()
	txns := map[string]*domainsTxn{}
	txnOf := func(name string) *domainsTxn {
		rc, _, _ := strings.Cut(name, "/")
		if txns[rc] == nil {
			txns[rc] = c.domainsOf(rc).txn()
		}
		return txns[rc]
	}
	vhosts := c.old.vhosts.Txn()
	for _, name := range t.Remove {
		if v, ok := vhosts.Delete([]byte(name)); ok {
			txnOf(name).remove(v)
		}
	}
	names := slices.Sorted(maps.Keys(compiled))
	before := map[string]*virtualHost{}
	for _, name := range names {
		if v, ok := vhosts.Get([]byte(name)); ok {
			before[name] = v
			txnOf(name).remove(v)
		}
	}
	for _, name := range names {
		if err := txnOf(name).add(compiled[name]); err != nil {
			c.refuse(dataplane.VirtualHostType, name, err)
			continue
		}
		vhosts.Insert([]byte(name), compiled[name])
		delete(before, name)
	}
	// A refused virtual host keeps its old domains, except those that another one took.
	for _, name := range slices.Sorted(maps.Keys(before)) {
		txnOf(name).addFree(before[name])
	}
	// One without an earlier version is closed. The client does that too, but only after this table is in service.
	for _, name := range slices.Sorted(maps.Keys(t.Upsert)) {
		if _, serves := vhosts.Get([]byte(name)); serves || wire.IsCatchAllPart(name) {
			continue
		}
		closed := &anypb.Any{TypeUrl: dataplane.VirtualHostType, Value: wire.ClosedVirtualHost(t.Upsert[name].GetValue())}
		if v, err := c.g.decodeVirtualHost(closed); err == nil && v.name == name && txnOf(name).add(v) == nil {
			vhosts.Insert([]byte(name), v)
		}
	}
	c.next.vhosts = vhosts.Commit()
	c.next.domains = maps.Clone(c.next.domains)
	for rc, txn := range txns {
		c.next.domains[rc] = txn.commit()
	}
}

// compileHosts returns the added and changed virtual hosts that it does not refuse.
func (c *change) compileHosts() map[string]*virtualHost {
	bodies := c.u.Types[dataplane.VirtualHostType].Upsert
	var names, parts []string
	for _, name := range slices.Sorted(maps.Keys(bodies)) {
		if wire.IsCatchAllPart(name) {
			parts = append(parts, name)
		} else {
			names = append(names, name)
		}
	}
	hosts, errs := decodeAll(names, func(name string) (*virtualHost, error) { return c.g.decodeVirtualHost(bodies[name]) })
	compiled := map[string]*virtualHost{}
	for i, name := range names {
		switch {
		case errs[i] != nil:
			c.refuse(dataplane.VirtualHostType, name, errs[i])
		case !strings.Contains(name, "/"):
			c.refuse(dataplane.VirtualHostType, name, errors.New("its name is not <route configuration>/<anything>"))
		case hosts[i].name != name:
			c.refuse(dataplane.VirtualHostType, name, fmt.Errorf("its name %q is not the resource's", hosts[i].name))
		default:
			compiled[name] = hosts[i]
		}
	}
	c.compileParts(compiled, parts)
	return compiled
}

// listeners compiles listeners and binds new ones.
func (c *change) listeners() {
	t := c.u.Types[dataplane.ListenerType]
	if len(t.Upsert)+len(t.Remove) == 0 {
		return
	}
	c.next.listeners, c.next.streams = maps.Clone(c.old.listeners), maps.Clone(c.old.streams)
	for _, name := range t.Remove {
		delete(c.next.listeners, name)
		delete(c.next.streams, name)
	}
	c.each(dataplane.ListenerType, func(name string, body *anypb.Any) error {
		if strings.HasPrefix(name, streamPrefix) && forwardsConnections(body) {
			return c.stream(name, body)
		}
		l, err := c.g.decodeListener(body, c.old.listeners[name])
		if err != nil {
			return err
		}
		if err := c.bind(l); err != nil {
			return err
		}
		delete(c.next.streams, l.name)
		c.next.listeners[l.name] = l
		return nil
	})
}

// stream compiles a listener that forwards connections, and binds it unless it is bound. Its name
// says where it listens.
func (c *change) stream(name string, body *anypb.Any) error {
	l, err := c.g.decodeStream(body, c.old.streams[name])
	if err != nil {
		return err
	}
	c.g.mu.Lock()
	defer c.g.mu.Unlock()
	if c.g.streams[name] == nil {
		c.makeRoom(name)
		s, err := c.g.bindStream(name, l.socket)
		if err != nil {
			return err
		}
		c.g.streams[name] = s
		c.bound = append(c.bound, s)
	}
	delete(c.next.listeners, name)
	c.next.streams[name] = l
	return nil
}

// makeRoom closes what listens in the place of a listener that has another protocol. The caller
// holds the gateway's mutex.
func (c *change) makeRoom(name string) {
	if s := c.g.streams[name]; s != nil {
		s.drain()
		delete(c.g.streams, name)
	}
	if l := c.g.listeners[name]; l != nil {
		c.g.drain(l)
		delete(c.g.listeners, name)
	}
}

// bind binds a listener unless it is bound. It serves after the swap.
func (c *change) bind(l *listenerConfig) error {
	c.g.mu.Lock()
	defer c.g.mu.Unlock()
	name := l.name
	if s := c.g.listeners[name]; s != nil && (s.tls != nil) == l.encrypted {
		return nil
	}
	c.makeRoom(name)
	s, err := c.g.bind(l)
	if err != nil || s == nil {
		return err
	}
	c.g.listeners[name] = s
	c.bound = append(c.bound, s)
	return nil
}
