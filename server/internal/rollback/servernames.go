package rollback

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/certificate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// movedName is a server name for which clients get another ssl after the changes.
type movedName struct {
	name     string
	from, to *state.Entry
	// fromDefault and toDefault are set for a default certificate, which need not be meant for the name.
	fromDefault, toDefault bool
}

// movedNames compares the group's ssls, and those of each listener that selects its own. The order is fixed.
func (d Difference) movedNames() (moved []movedName) {
	if !slices.ContainsFunc(d.Changes, func(c state.Change) bool {
		return c.Key.Kind == musterv1.Kind_KIND_SSL || c.Key.Kind == musterv1.Kind_KIND_LISTENER
	}) {
		return nil
	}
	compare := func(idsBefore, idsAfter []string) {
		before, after := offersOf(d.Before, idsBefore), offersOf(d.After, idsAfter)
		for _, name := range slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))))) {
			was, is := before.match(name), after.match(name)
			if from, to := before[was], after[is]; from != nil && to != nil && from.Key != to.Key {
				moved = append(moved, movedName{name, from, to, was == "*", is == "*"})
			}
		}
	}
	compare(nil, nil)
	for listener := range d.After.All(musterv1.Kind_KIND_LISTENER) {
		if old, found := d.Before.Get(listener.Key); found {
			if before, after := old.Resource.GetListener().GetSslIds(), listener.Resource.GetListener().GetSslIds(); len(before)+len(after) > 0 {
				compare(before, after)
			}
		}
	}
	return moved
}

// offers has ssls by their snis in lower case.
type offers map[string]*state.Entry

// offersOf returns what a listener with some ssl_ids offers.
func offersOf(v state.View, ids []string) offers {
	all := offers{}
	add := func(e *state.Entry) {
		ssl := e.Resource.GetSsl()
		if !certificate.Served(ssl) {
			return
		}
		if len(ssl.GetSnis()) == 0 {
			all["*"] = e
		}
		for _, name := range ssl.GetSnis() {
			all[strings.ToLower(name)] = e
		}
	}
	for _, id := range ids {
		if e, found := v.Get(resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: id}); found {
			add(e)
		}
	}
	if len(ids) == 0 {
		for e := range v.All(musterv1.Kind_KIND_SSL) {
			if e.Resource.GetSsl().GetType() != "listener" {
				add(e)
			}
		}
	}
	return all
}

// match returns the sni that selects the ssl for a name: the name, the longest wildcard, or else "*".
func (o offers) match(name string) string {
	for rest, found := name, true; found; name = "*." + rest {
		if o[name] != nil {
			return name
		}
		_, rest, found = strings.Cut(rest, ".")
	}
	return "*"
}
