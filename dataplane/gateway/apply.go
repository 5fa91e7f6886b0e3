package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/radix"
)

// warmUp bounds the wait for new clusters: their names are resolved and their hosts
// checked once before requests may go to them.
const warmUp = 5 * time.Second

// change is an update that is being applied.
type change struct {
	g       *Gateway
	u       *dataplane.Update
	refused dataplane.Refused

	old, next    *table
	assignments  map[string]*assignment // changed ones; nil is removed
	byAssignment map[string][]*cluster  // clusters with an eds service_name of their own; nil until needed
	started      []*cluster             // new or changed
	retired      []*cluster             // replaced or removed
	bound        []interface{ start() }
}

// Apply implements dataplane.Handler: it prepares the changed resources, swaps the
// table, and closes what was replaced. A resource that the gateway refuses keeps its
// last version, and what that refers to.
func (g *Gateway) Apply(ctx context.Context, u *dataplane.Update) error {
	old := g.table.Load()
	next := *old
	next.rollout = g.rolloutOf(u.State)
	next.consumers = sync.OnceValue(func() map[string]bool { return g.consumersOf(&next) })
	c := &change{g: g, u: u, old: old, next: &next, assignments: map[string]*assignment{}}
	c.secrets()
	c.extensions()
	c.endpoints()
	c.clusters()
	c.routeConfigs()
	c.virtualHosts()
	c.listeners()
	c.removeUnused()
	c.warm(ctx)

	c.assignEndpoints()
	g.table.Store(c.next)
	for _, s := range c.bound {
		s.start()
	}
	if slices.ContainsFunc([]string{dataplane.ListenerType, dataplane.ExtensionConfigType, dataplane.SecretType}, func(typeURL string) bool {
		return len(u.Types[typeURL].Upsert) > 0
	}) {
		g.closeWithdrawnStreams()
	}
	c.cleanUp()
	return c.refused.Err()
}

func (c *change) refuse(typeURL, name string, err error) {
	c.refused.Add(typeURL, name, err.Error())
}

// each calls compile for each added or changed resource of a type, in the order of
// names, and refuses those for which it returns an error.
func (c *change) each(typeURL string, compile func(name string, body *anypb.Any) error) {
	t := c.u.Types[typeURL]
	for _, name := range slices.Sorted(maps.Keys(t.Upsert)) {
		if err := compile(name, t.Upsert[name]); err != nil {
			c.refuse(typeURL, name, err)
		}
	}
}

// eachDecoded is each with the decoding done in parallel, on all processors.
func eachDecoded[T any](c *change, typeURL string, decode func(*anypb.Any) (T, error), compile func(name string, decoded T) error) {
	t := c.u.Types[typeURL]
	names := slices.Sorted(maps.Keys(t.Upsert))
	decoded, errs := decodeAll(names, func(name string) (T, error) { return decode(t.Upsert[name]) })
	for i, name := range names {
		if errs[i] == nil {
			errs[i] = compile(name, decoded[i])
		}
		if errs[i] != nil && !errors.Is(errs[i], errOnlyForEnvoy) {
			c.refuse(typeURL, name, errs[i])
		}
	}
}

// decodeAll returns the result of decode for each name.
func decodeAll[T any](names []string, decode func(name string) (T, error)) ([]T, []error) {
	decoded, errs := make([]T, len(names)), make([]error, len(names))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0), (len(names)+decodeBatch-1)/decodeBatch) {
		workers.Go(func() {
			for {
				end := int(next.Add(decodeBatch))
				if end-decodeBatch >= len(names) {
					return
				}
				for i := end - decodeBatch; i < min(end, len(names)); i++ {
					decoded[i], errs[i] = decode(names[i])
				}
			}
		})
	}
	workers.Wait()
	return decoded, errs
}

// errOnlyForEnvoy is the result of decoding a resource that the gateway accepts and does not need.
var errOnlyForEnvoy = errors.New("only Envoy uses this resource")

// decodeBatch is the number of resources that a goroutine takes at a time.
const decodeBatch = 64

// tree returns one of the table's trees with the added and changed resources of the update.
func tree[T, D any](c *change, typeURL string, from *radix.Tree[T], decode func(*anypb.Any) (D, error), compile func(name string, decoded D, previous T) (T, error)) *radix.Tree[T] {
	txn := from.Txn()
	eachDecoded(c, typeURL, decode, func(name string, decoded D) error {
		previous, _ := txn.Get([]byte(name))
		v, err := compile(name, decoded, previous)
		if err == nil {
			txn.Insert([]byte(name), v)
		}
		return err
	})
	return txn.Commit()
}

func (c *change) secrets() {
	t := c.u.Types[dataplane.SecretType]
	c.next.secrets = tree(c, dataplane.SecretType, c.old.secrets, c.g.decodeSecret,
		func(name string, s, _ *secret) (*secret, error) {
			return s, c.g.plugins.Apply(name, t.Upsert[name].GetValue())
		})
}

func (c *change) extensions() {
	c.next.extensions = tree(c, dataplane.ExtensionConfigType, c.old.extensions,
		func(body *anypb.Any) (*anypb.Any, error) { return body, nil },
		func(_ string, body *anypb.Any, previous *extensionConfig) (*extensionConfig, error) {
			return c.g.newExtensionConfig(body, previous)
		})
}

// endpoints compiles load assignments.
func (c *change) endpoints() {
	eachDecoded(c, dataplane.EndpointType, c.g.decodeAssignment, func(name string, a *assignment) error {
		c.assignments[name] = a
		return nil
	})
}

// assignment returns a load assignment as it is after the change.
func (c *change) assignment(name string) *assignment {
	if a, ok := c.assignments[name]; ok {
		return a
	}
	return c.g.assignments[name]
}

// clusters starts new and changed clusters.
func (c *change) clusters() {
	c.next.clusters = tree(c, dataplane.ClusterType, c.old.clusters, c.g.decodeCluster,
		func(_ string, cfg *clusterConfig, previous *cluster) (*cluster, error) {
			n := c.g.newCluster(cfg, c.assignment(cfg.assignmentName), previous)
			if previous != nil {
				c.retired = append(c.retired, previous)
			}
			n.start(previous)
			c.started = append(c.started, n)
			return n, nil
		})
}

// removeUnused removes the resources to which others may refer. It comes last, when the refusals are known.
func (c *change) removeUnused() {
	for _, name := range c.u.Removals(dataplane.SecretType, &c.refused) {
		_ = c.g.plugins.Apply(name, nil) // a removal cannot fail
		c.next.secrets, _, _ = c.next.secrets.Delete([]byte(name))
	}
	for _, name := range c.u.Removals(dataplane.ExtensionConfigType, &c.refused) {
		c.next.extensions, _, _ = c.next.extensions.Delete([]byte(name))
	}
	for _, name := range c.u.Removals(dataplane.EndpointType, &c.refused) {
		c.assignments[name] = nil
	}
	clusters := c.next.clusters.Txn()
	for _, name := range c.u.Removals(dataplane.ClusterType, &c.refused) {
		if gone, ok := clusters.Delete([]byte(name)); ok {
			c.retired = append(c.retired, gone)
		}
	}
	c.next.clusters = clusters.Commit()
	for _, name := range c.u.Removals(dataplane.RouteConfigurationType, &c.refused) { // routeConfigs has cloned the maps
		if rc := c.next.routeConfigs[name]; rc != nil {
			c.changeDomains(name, func(txn *domainsTxn) { removeAll(txn, rc.inline) })
		}
		delete(c.next.routeConfigs, name)
		if d := c.next.domains[name]; d != nil && d.any == nil && d.exact.Len()+d.suffix.Len()+d.prefix.Len() == 0 {
			delete(c.next.domains, name)
		}
	}
}

func (c *change) routeConfigs() {
	t := c.u.Types[dataplane.RouteConfigurationType]
	if len(t.Upsert)+len(t.Remove) == 0 {
		return
	}
	c.next.routeConfigs, c.next.domains = maps.Clone(c.old.routeConfigs), maps.Clone(c.old.domains)
	c.each(dataplane.RouteConfigurationType, func(name string, body *anypb.Any) error {
		rc, err := c.g.decodeRouteConfig(body)
		if err != nil {
			return err
		}
		if err := c.replaceInline(name, rc); err != nil {
			return err
		}
		c.next.routeConfigs[name] = rc
		return nil
	})
}

// replaceInline replaces the virtual hosts that a route configuration itself holds.
func (c *change) replaceInline(name string, rc *routeConfig) error {
	txn := c.domainsOf(name).txn()
	if before := c.next.routeConfigs[name]; before != nil {
		removeAll(txn, before.inline)
	}
	for _, v := range rc.inline {
		if err := txn.add(v); err != nil {
			return fmt.Errorf("virtual host %q: %w", v.name, err)
		}
	}
	c.next.domains[name] = txn.commit()
	return nil
}

func removeAll(txn *domainsTxn, vhosts []*virtualHost) {
	for _, v := range vhosts {
		txn.remove(v)
	}
}

func (c *change) domainsOf(routeConfig string) *domains {
	if d, ok := c.next.domains[routeConfig]; ok {
		return d
	}
	return newDomains()
}

func (c *change) changeDomains(routeConfig string, f func(*domainsTxn)) {
	txn := c.domainsOf(routeConfig).txn()
	f(txn)
	c.next.domains[routeConfig] = txn.commit()
}

// cleanUp closes clusters and listeners that are no longer in use.
func (c *change) cleanUp() {
	for _, r := range c.retired {
		r.close()
	}
	for _, n := range c.started {
		n.refreshHealth()
	}
	c.g.mu.Lock()
	defer c.g.mu.Unlock()
	for name, l := range c.g.listeners {
		if _, ok := c.next.listeners[name]; !ok {
			c.g.drain(l)
			delete(c.g.listeners, name)
		}
	}
	for name, s := range c.g.streams {
		if _, ok := c.next.streams[name]; !ok {
			s.drain()
			delete(c.g.streams, name)
		}
	}
}

// warm waits until the new clusters are ready, at most for warmUp.
func (c *change) warm(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, warmUp)
	defer cancel()
	for _, n := range c.started {
		select {
		case <-n.ready:
		case <-ctx.Done():
			c.g.log.Warn("cluster used before it is warm", "cluster", n.cfg.name)
		}
	}
}

// assignEndpoints gives the running clusters their new endpoints.
func (c *change) assignEndpoints() {
	for name, a := range c.assignments {
		if a == nil {
			delete(c.g.assignments, name)
			a = &assignment{}
		} else {
			c.g.assignments[name] = a
		}
		for _, cl := range c.clustersOf(name) {
			cl.assign(a)
		}
	}
}

// clustersOf returns the clusters that use an assignment.
func (c *change) clustersOf(assignment string) []*cluster {
	// By the compiler's contract both have the same name.
	if cl, ok := c.next.clusters.Get([]byte(assignment)); ok && cl.cfg.assignmentName == assignment {
		return []*cluster{cl}
	}
	if c.byAssignment == nil {
		c.byAssignment = map[string][]*cluster{}
		c.next.clusters.Root().Walk(func(_ []byte, cl *cluster) bool {
			if name := cl.cfg.assignmentName; name != "" && name != cl.cfg.name {
				c.byAssignment[name] = append(c.byAssignment[name], cl)
			}
			return false
		})
	}
	return c.byAssignment[assignment]
}
