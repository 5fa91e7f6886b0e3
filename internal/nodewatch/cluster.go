package nodewatch

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/pluginconfig"
)

// openCluster is the query of one cluster, and the form of its endpoints.
type openCluster struct {
	watcher *Watcher
	id      string
	config  assignment.Config
	list    *list
}

// Open takes the configuration of a cluster, an assignment.Config as JSON. The first call reads the file, so the
// process must have the cache's lock by then. It refuses unknown fields also without the mark of [pluginconfig.Encode]. The caller must close the result.
func (w *Watcher) Open(id string, text []byte) (io.Closer, error) {
	c := &openCluster{watcher: w, id: id}
	if err := pluginconfig.Decode(pluginconfig.Encode(json.RawMessage(text)), nil, &c.config); err != nil {
		return nil, err
	}
	q := c.config.Query
	if err := q.Check(); err != nil {
		return nil, err
	}
	if w.sources[q.Type] == nil {
		return nil, fmt.Errorf("this data plane has no registry of the type %s; add one to the file in --registries-file, and restart it", q.Type)
	}
	w.load()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lists[q] == nil {
		w.lists[q] = newList(time.Now())
	}
	c.list = w.lists[q]
	c.list.clusters++
	w.clusters[id] = c
	close(w.opened)
	w.opened = make(chan struct{})
	return c, nil
}

// Close lets the watcher forget the nodes, once nobody follows them. It must be called once.
func (c *openCluster) Close() error {
	c.watcher.mu.Lock()
	defer c.watcher.mu.Unlock()
	if c.watcher.clusters[c.id] == c {
		delete(c.watcher.clusters, c.id)
	}
	c.list.clusters--
	c.list.unusedSince = time.Now()
	return nil
}

// Follow calls assign with a cluster's endpoints and after each change, until ctx ends. The first call comes within
// assignment.FirstWait, without endpoints if none are known. With hasEndpoints the caller has some from an earlier
// process, and the first call waits until there are better ones.
//
// The cluster need not be open yet: its configuration may have been refused, and be accepted after a restart. It then
// gets no endpoints at once, because it holds back other clusters until it has some.
func (w *Watcher) Follow(ctx context.Context, id string, hasEndpoints bool, assign func(*endpointv3.ClusterLoadAssignment)) {
	for {
		w.mu.Lock()
		c, opened := w.clusters[id], w.opened
		w.mu.Unlock()
		if c != nil {
			c.follow(ctx, hasEndpoints, assign)
			return
		}
		if !hasEndpoints {
			assign(assignment.Of(id, nil))
			hasEndpoints = true
		}
		select {
		case <-opened:
		case <-ctx.Done():
			return
		}
	}
}

func (c *openCluster) follow(ctx context.Context, hasEndpoints bool, assign func(*endpointv3.ClusterLoadAssignment)) {
	w, l := c.watcher, c.list
	defer w.join(c.config.Query, l)()
	patience := time.NewTimer(assignment.FirstWait)
	defer patience.Stop()
	var assigned []discovery.Node
	for first, late := true, false; ; {
		w.mu.Lock()
		nodes, changed, due := l.nodes, l.changed, l.known || ((l.attempted || late) && !hasEndpoints)
		w.mu.Unlock()
		if due && (first || !slices.Equal(nodes, assigned)) {
			assign(c.config.Assignment(c.id, nodes))
			first, assigned = false, nodes
		}
		select {
		case <-changed:
		case <-patience.C:
			late = true
		case <-ctx.Done():
			return
		}
	}
}
