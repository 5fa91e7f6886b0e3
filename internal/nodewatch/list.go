package nodewatch

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/registry"
)

// emptyGrace is how long nodes outlast an empty list that is not believed, as that of a registry that has restarted.
// Without a limit, requests would go to whoever gets the addresses next.
const emptyGrace = 5 * time.Minute

var (
	errNoInstance = errors.New("the registry lists no instance; check the name, and the token's rights")
	errRemoved    = errors.New("the registry lists no instance any more")
	errNodesKept  = errors.New("the registry lists no instance; the last nodes stay for 5 minutes")
	errPolling    = errors.New("the registry lists no instance; the last nodes stay until 3 polls have shown that")
	errUnhealthy  = errors.New("the registry lists no healthy instance")
)

// list is the state of one query. The Watcher's mutex guards it.
type list struct {
	nodes []discovery.Node // replaced, never modified
	// known is set if nodes are from the registry or the disk, and attempted if a request has ended.
	known, attempted bool
	changed          chan struct{} // closed and replaced when one of the above changes
	confirmed        time.Time     // when the registry last agreed with nodes, or the list was made
	emptyAt          time.Time     // of the last response, if it was empty
	emptyFor         time.Duration // since the last instance; the time of failures does not count
	fault            fault

	clusters, followers int
	unusedSince         time.Time          // while both are 0
	stop                context.CancelFunc // of the query, while it has followers
	started             time.Time
}

func newList(now time.Time) *list {
	return &list{changed: make(chan struct{}), confirmed: now, unusedSince: now}
}

// update applies the outcome of a request. It returns whether the file needs the change, and what is wrong with the
// service, if anything.
func (l *list) update(o outcome, v verdict, now time.Time) (changed bool, problem error) {
	nodes, known := l.nodes, l.known
	switch {
	case o.err != nil:
		l.emptyAt, problem = time.Time{}, o.err
		if stale, ok := errors.AsType[*registry.StaleError](o.err); ok && len(stale.Nodes) > 0 {
			if asOf := now.Add(-stale.Age); asOf.After(l.confirmed) {
				nodes, known, l.confirmed, l.emptyFor = stale.Nodes, true, asOf, 0
			} else if !known {
				nodes, known, l.emptyFor = stale.Nodes, true, 0
			}
		}
	case o.Instances == 0:
		if !l.emptyAt.IsZero() {
			l.emptyFor += now.Sub(l.emptyAt)
		}
		l.emptyAt = now
		if v.believed || l.emptyFor >= emptyGrace {
			nodes, known = nil, true
		}
		if len(nodes) == 0 {
			l.confirmed = now
		}
		problem = v.problem(len(nodes) > 0)
	default:
		nodes, known, l.confirmed, l.emptyAt, l.emptyFor = o.Nodes, true, now, time.Time{}, 0
		problem = o.Skipped
		if len(nodes) == 0 {
			problem = errUnhealthy
		}
	}
	changed = known != l.known || !slices.Equal(nodes, l.nodes)
	if changed || !l.attempted {
		l.nodes, l.known, l.attempted = nodes, known, true
		close(l.changed)
		l.changed = make(chan struct{})
	}
	return changed, problem
}
