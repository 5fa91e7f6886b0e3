package compile

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/radix"
)

// tree holds the routes of a group by host and path. It is immutable. Keys have a NUL between
// host and path, which neither can hold.
type tree struct {
	// exact holds the nodes of exact hosts by reversed host and path, byPath the
	// same nodes by path and reversed host.
	exact, byPath *radix.Tree[*node]
	// open holds the nodes of wildcard hosts and of none by tier and path.
	open *radix.Tree[*node]
	// wildcards holds the nodes of wildcard hosts as byPath holds those of exact ones.
	wildcards *radix.Tree[*node]
	// catchAll holds every placement of open in the order of the catch-all.
	catchAll *radix.Tree[*placement]
}

func newTree() tree {
	return tree{radix.New[*node](), radix.New[*node](), radix.New[*node](), radix.New[*node](), radix.New[*placement]()}
}

func exactKey(host, path string) []byte { return []byte(reversed(host) + "\x00" + path) }
func pathKey(host, path string) []byte  { return []byte(path + "\x00" + reversed(host)) }
func openKey(l tier, path string) []byte {
	return []byte(l + "\x00" + path)
}

// place names a node, whether or not it is there.
type place struct{ tier, path string }

func comparePlaces(a, b place) int {
	return cmp.Or(strings.Compare(a.tier, b.tier), strings.Compare(a.path, b.path))
}

// treeTxn collects edits of a tree.
type treeTxn struct {
	tree
	edits map[place]map[string]*placement
	// gone holds what edits removed or replaced.
	gone map[place][]*placement
}

func (t tree) txn() *treeTxn {
	return &treeTxn{t, map[place]map[string]*placement{}, map[place][]*placement{}}
}

func (t *treeTxn) edit(l tier, p pattern, order string, value, old *placement) {
	at := place{l, p.node()}
	if t.edits[at] == nil {
		t.edits[at] = map[string]*placement{}
	}
	t.edits[at][order] = value
	if old != nil {
		t.gone[at] = append(t.gone[at], old)
	}
}

// set puts a placement at a tier; old is the one that it replaces, if any.
func (t *treeTxn) set(l tier, p, old *placement) { t.edit(l, p.pattern, p.order, p, old) }

// remove takes a placement away.
func (t *treeTxn) remove(l tier, p *placement) { t.edit(l, p.pattern, p.order, nil, p) }

// commit applies the edits. It returns the new tree, the nodes of exact hosts
// whose virtual hosts may differ, and the edited keys of catchAll.
func (t *treeTxn) commit() (after tree, dirty map[place]struct{}, edited [][]byte) {
	if len(t.edits) == 0 {
		return t.tree, nil, nil
	}
	exact, byPath, open, wildcards, all := t.exact.Txn(), t.byPath.Txn(), t.open.Txn(), t.wildcards.Txn(), t.tree.catchAll.Txn()
	for _, at := range slices.SortedFunc(maps.Keys(t.edits), comparePlaces) {
		edits := t.edits[at]
		if isExact(at.tier) {
			setByPath(byPath, at, change(exact, exactKey(at.tier, at.path), at, edits))
			continue
		}
		if n := change(open, openKey(at.tier, at.path), at, edits); at.tier != "" {
			setByPath(wildcards, at, n)
		}
		for order, p := range edits {
			key := openOrder(at.tier, order)
			if p == nil {
				all.Delete(key)
			} else {
				all.Insert(key, p)
			}
			edited = append(edited, key)
		}
	}
	after = tree{exact.Commit(), byPath.Commit(), open.Commit(), wildcards.Commit(), all.Commit()}
	return after, t.reach(after), edited
}

// setByPath stores a node, or removes it if n is nil.
func setByPath(txn *radix.Txn[*node], at place, n *node) {
	if n == nil {
		txn.Delete(pathKey(at.tier, at.path))
	} else {
		txn.Insert(pathKey(at.tier, at.path), n)
	}
}

// change edits one node and returns it, nil when nothing is left of it.
func change(txn *radix.Txn[*node], key []byte, at place, edits map[string]*placement) *node {
	n, found := txn.Get(key)
	if !found {
		n = &node{host: at.tier, path: at.path}
	}
	n = n.edited(edits)
	if len(n.places) == 0 {
		txn.Delete(key)
		return nil
	}
	txn.Insert(key, n)
	return n
}

// visitsPerBuild is about how many nodes can be passed over in the time that building one's virtual host takes.
const visitsPerBuild = 64

// reach finds the nodes whose virtual hosts the edits may change, or returns all of them if
// the search would cost more than building every virtual host.
func (t *treeTxn) reach(after tree) map[place]struct{} {
	dirty := map[place]struct{}{}
	budget := max(64, after.exact.Len())
	free := visitsPerBuild * budget
	if t.exact.Len() == 0 {
		budget = -1 // all are new
	}
	for at, edits := range t.edits {
		if budget < 0 {
			break
		}
		placements := slices.Clone(t.gone[at])
		for _, p := range edits {
			if p != nil {
				placements = append(placements, p)
			}
		}
		mark := func(_ []byte, n *node) bool {
			if n.takesAll && free > 0 { // it inherits nothing
				free--
				return false
			}
			budget--
			if n.path == at.path || strings.HasPrefix(at.path, n.path+"/") {
				dirty[place{n.host, n.path}] = struct{}{}
				return false
			}
			if !strings.HasPrefix(n.path, at.path+"/") {
				return false
			}
			for _, p := range placements {
				if p.reaches(n.path) {
					dirty[place{n.host, n.path}] = struct{}{}
					break
				}
			}
			return budget < 0
		}
		below := slices.ContainsFunc(placements, func(p *placement) bool { return !p.exact })
		switch {
		case isExact(at.tier):
			dirty[at] = struct{}{}
			if below {
				after.exact.Root().WalkPrefix(exactKey(at.tier, at.path+"/"), mark)
			}
		default:
			hosts := reversed(strings.TrimPrefix(at.tier, "*"))
			for _, path := range ancestors(at.path) {
				after.byPath.Root().WalkPrefix([]byte(path+"\x00"+hosts), mark)
			}
			if below && at.tier == "" {
				after.byPath.Root().WalkPrefix([]byte(at.path+"/"), mark)
			} else if below {
				after.exact.Root().WalkPrefix([]byte(hosts), mark)
			}
		}
	}
	if budget < 0 {
		dirty = after.withAllNodes(dirty)
		for at := range t.edits {
			if isExact(at.tier) {
				dirty[at] = struct{}{}
			}
		}
	}
	return dirty
}

// withAllNodes adds the nodes of all exact hosts to a set, which may be nil.
func (t tree) withAllNodes(set map[place]struct{}) map[place]struct{} {
	if set == nil {
		set = map[place]struct{}{}
	}
	t.exact.Root().Walk(func(_ []byte, n *node) bool {
		set[place{n.host, n.path}] = struct{}{}
		return false
	})
	return set
}

// ancestors lists a path and those above it, longest first; the root is "".
func ancestors(path string) []string {
	paths := []string{path}
	for path != "" {
		path = path[:strings.LastIndexByte(path, '/')]
		paths = append(paths, path)
	}
	return paths
}

// nodeAt returns the node of a tier at a path.
func (t tree) nodeAt(l tier, path string) (*node, bool) {
	if isExact(l) {
		return t.exact.Get(exactKey(l, path))
	}
	return t.open.Get(openKey(l, path))
}

// gather lists, in order, the placements of one tier that a request below the
// node could use. Of an exact tier, deeper nodes are not the node's concern.
func (t tree) gather(l tier, path string) []*placement {
	var found []*placement
	for _, at := range ancestors(path) {
		n, ok := t.nodeAt(l, at)
		switch {
		case !ok:
		case at == path:
			found = append(found, n.places...)
		default:
			for _, p := range n.places {
				if p.reaches(path) {
					found = append(found, p)
				}
			}
		}
	}
	if !isExact(l) {
		t.open.Root().WalkPrefix(openKey(l, path+"/"), func(_ []byte, n *node) bool {
			found = append(found, n.places...)
			return false
		})
	}
	slices.SortFunc(found, byOrder)
	return found
}
