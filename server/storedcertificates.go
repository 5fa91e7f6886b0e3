package server

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/expiry"
	"github.com/musterhq/muster/internal/expiry/expirymetrics"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// storedLimit bounds the objects of a group that get metrics: those whose replacement is due first.
const storedLimit = 10

// storedCertificates finds the certificates in the objects of all groups: in an ssl, the TLS
// settings of an upstream, a plugin or an xDS resource. It parses only objects that changed.
type storedCertificates struct {
	mu     sync.Mutex
	groups map[string]*groupCertificates
}

// groupCertificates are the certificates of a group at one revision.
type groupCertificates struct {
	epoch, revision uint64
	objects         map[resource.Key]expiry.Period // of the first to expire in each object
	first           []resource.Key                 // at most storedLimit
}

func (c *storedCertificates) list(add expirymetrics.Add, st *state.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	groups := map[string]*groupCertificates{}
	for g := range st.Groups() {
		// Revisions also increase from a deleted group to a later one with its id.
		found := c.groups[g.ID()]
		if found == nil || found.epoch != g.Epoch() || found.revision > g.Revision() {
			found = certificatesOf(g, nil)
		} else if found.revision != g.Revision() {
			found = certificatesOf(g, found)
		}
		groups[g.ID()] = found
		for _, key := range found.first {
			add(found.objects[key], g.ID(), resource.KindName(key.Kind), key.ID)
		}
	}
	c.groups = groups
}

// certificatesOf scans a group. before is the result for an earlier revision, or nil.
func certificatesOf(g *state.Group, before *groupCertificates) *groupCertificates {
	found := &groupCertificates{epoch: g.Epoch(), revision: g.Revision(), objects: map[resource.Key]expiry.Period{}}
	for e := range g.View().Entries() {
		var p expiry.Period
		// A secret may change without the object that refers to it.
		if before != nil && e.Revision <= before.revision && e.Served() == e.Resource {
			p = before.objects[e.Key]
		} else {
			p = firstToExpire(e)
		}
		if !p.End.IsZero() {
			found.objects[e.Key] = p
		}
	}
	found.first = slices.SortedFunc(maps.Keys(found.objects), func(a, b resource.Key) int {
		return cmp.Or(found.objects[a].Warning().Compare(found.objects[b].Warning()), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID))
	})
	found.first = found.first[:min(len(found.first), storedLimit)]
	return found
}

// firstToExpire returns the life of the first certificate to expire in an object that is in use;
// the zero Period if there is none. The placeholder of an ACME name does not count: its date would look healthy.
func firstToExpire(e *state.Entry) (first expiry.Period) {
	if ssl := e.Resource.GetSsl(); ssl != nil && ssl.Status != nil && ssl.GetStatus() == 0 {
		return first
	}
	data, _ := proto.Marshal(e.Served()) // it was decoded from these bytes
	for _, cert := range expiry.Find(data) {
		if !certificate.IsPlaceholder(cert) && (first.End.IsZero() || cert.NotAfter.Before(first.End)) {
			first = expiry.Of(cert)
		}
	}
	return first
}
