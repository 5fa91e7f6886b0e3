package compile

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/protowalk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	requestweight "github.com/musterhq/muster/server/internal/weight"
	"github.com/musterhq/muster/wire"
)

// The compiled size of a group estimates the memory that its compilation takes: the encoded bytes
// of everything that is kept, plus these overheads for indexes and decoded messages.
const (
	resourceOverhead  = 512
	placementOverhead = 1280
	routeOverhead     = 512 // of each Envoy route
	partOverhead      = 256
	originOverhead    = 24
	valueOverhead     = requestweight.FreeValue // of each JSON value in an object
	// hiddenOverhead stands for the time that a virtual host spends on a route that it leaves out.
	hiddenOverhead = 16
)

// The default limit grows with what a group stores, so that it admits large groups and refuses
// small ones that multiply. No fixed limit does both.
const (
	defaultBase      = 32 << 20
	defaultPerObject = 12 << 10
	defaultPerByte   = 4
	defaultMax       = 2 << 30
	// defaultPerSsl is room for what the shards of API keys add to an ssl's filter chains, for clients and for proxies.
	defaultPerSsl = 68 << 10
	// defaultValueBytes is the encoded size for which the limit grows by one valueOverhead. Strings,
	// numbers and members of objects take about that or more.
	defaultValueBytes = 8
)

// usage is what a compilation takes, in bytes.
type usage struct {
	// view is what was compiled, and allowance what the content of its objects adds to the default limit.
	view            state.View
	allowance, size int64
	// expansion counts against a quota. The default limit grows by it, so that it does not refuse
	// certificates because of Envoys that the group may not have.
	expansion int64
}

// expansion returns that of the listener https.
func (t *txn) expansion() int64 {
	if r, found := t.out.Get(outKey(Key{wire.ListenerType, ListenerHTTPS})); found {
		return int64(r.expansion)
	}
	return 0
}

// Size returns the compiled size in bytes. It does not depend on the changes that led to c.
func (c *Compiled) Size() uint64 { return uint64(c.usage.size + c.usage.expansion) }

// DefaultLimit returns the limit on Size for a group without a quota for it.
func (c *Compiled) DefaultLimit() uint64 { return uint64(c.usage.defaultLimit() + c.usage.expansion) }

func (u *usage) defaultLimit() int64 {
	return min(defaultMax, defaultBase+defaultPerObject*int64(u.view.Len())+u.allowance)
}

// Limit bounds the compiled size. A compilation that is above it already may change as long as it
// does not grow.
type Limit struct {
	// Bytes is the limit; 0 selects the default.
	Bytes uint64
	// Slack is how far a compilation may exceed the limit. One that is larger already may grow by a
	// 64th of it, so that repeated changes add up slowly.
	Slack uint32
}

// SizeError reports a compilation that was abandoned at its limit.
type SizeError struct {
	// Limit is the limit in bytes.
	Limit uint64
	// Costliest names the objects that take the most, with their sizes so far.
	Costliest []string
}

func (e *SizeError) Error() string {
	return fmt.Sprintf("the compiled size would exceed the limit of %s; the costliest objects are %s",
		humanize.IBytes(e.Limit), strings.Join(e.Costliest, ", "))
}

// meter adds up the compiled size during a transaction. With a limit it also abandons the
// transaction, by a panic that txn.within recovers, as soon as the result is known to be too large.
// So a transaction builds at most the limit, however large its result would be. Code that
// multiplies objects must therefore call plan or expect for each copy.
type meter struct {
	// size is that of the whole compilation, built that of what the transaction has put into it.
	size, built int64
	// drafts are about to be put into it, and take drafted bytes.
	drafts  []draft
	drafted int64
	// peak is the most room that expect has asked for, together with the drafts.
	peak int64

	ctx   context.Context // nil without a limit
	limit int64
}

type draft struct {
	object resource.Key
	size   int64
}

// abandoned is the panic of a meter.
type abandoned struct{}

func (m *meter) limited() bool { return m.ctx != nil }

// replace counts something that takes the place of something else; either size may be 0. It ends
// the drafts, which the caller is putting in.
func (m *meter) replace(before, after int64) {
	m.discard()
	m.size += after - before
	m.built += after
	m.expect(resource.Key{}, 0)
}

// discard ends the drafts.
func (m *meter) discard() { m.drafts, m.drafted = m.drafts[:0], 0 }

// plan counts a draft of an object.
func (m *meter) plan(object resource.Key, size int64) {
	if !m.limited() {
		return
	}
	m.expect(object, size)
	m.drafted += size
	if n := len(m.drafts); n > 0 && m.drafts[n-1].object == object {
		m.drafts[n-1].size += size
	} else {
		m.drafts = append(m.drafts, draft{object, size})
	}
}

// planMessage is plan for a message that is not encoded yet.
func (m *meter) planMessage(object resource.Key, message proto.Message) {
	if m.limited() {
		m.plan(object, int64(proto.Size(message)))
	}
}

// planResources is plan for xDS resources.
func (m *meter) planResources(object resource.Key, resources []Resource) {
	for i := range resources {
		m.plan(object, resources[i].size())
	}
}

// expect checks that there is room for something that will be counted later.
func (m *meter) expect(object resource.Key, size int64) {
	m.peak = max(m.peak, m.drafted+size)
	if !m.hasRoom(size) {
		m.drafts = append(m.drafts, draft{object, size})
		panic(abandoned{}) // vet:allow within recovers it
	}
}

// hasRoom reports whether the transaction may go on with that many more bytes.
func (m *meter) hasRoom(size int64) bool {
	return !m.limited() || (m.built+m.drafted+size <= m.limit && m.ctx.Err() == nil)
}

func (r *Resource) size() int64 {
	if r == nil {
		return 0
	}
	return int64(resourceOverhead + len(r.Name) + len(r.Body) + r.separate + originOverhead*len(r.Origins) + hiddenOverhead*r.hidden)
}

func partSize(at string, config []byte) int64 { return int64(partOverhead + len(at) + len(config)) }

// count adds to the size of the route.
func (c *routeCompiler) count(size int) {
	c.size += int64(size)
	c.meter.plan(c.key, int64(size))
}

// expect checks that there is room for an Envoy route and for those since expected was reset.
func (c *routeCompiler) expect(route proto.Message) {
	if c.meter.limited() {
		c.expected += int64(routeOverhead + proto.Size(route))
		c.meter.expect(c.key, c.expected)
	}
}

// countObjects counts the changed objects themselves, with their secrets. Their sizes come from the
// views: changes that were read from the history lack the secrets.
func (t *txn) countObjects(changes []state.Change) {
	inOrder(t, len(changes), func(w *worker, i int) [2]objectCost {
		return [2]objectCost{costOf(t.from.usage.view, changes[i].Key), costOf(w.view, changes[i].Key)}
	}, func(_ int, costs [2]objectCost) {
		before, after := costs[0], costs[1]
		t.allowance += after.allowance - before.allowance
		t.meter.size += after.size - before.size
		t.meter.built += after.size
	})
}

// objectCost is what an object itself adds to the compiled size, and to the default limit.
type objectCost struct{ size, allowance int64 }

func costOf(v state.View, key resource.Key) objectCost {
	e, found := v.Get(key)
	if !found {
		return objectCost{}
	}
	stored, values := int64(proto.Size(e.Resource)), jsonValues(e.Resource.ProtoReflect())
	served := stored
	if e.Served() != e.Resource {
		served = int64(proto.Size(e.Served()))
	}
	cost := objectCost{served + valueOverhead*values, defaultPerByte*stored + valueOverhead*min(values, stored/defaultValueBytes)}
	if key.Kind == musterv1.Kind_KIND_SSL {
		cost.allowance += defaultPerSsl
	}
	return cost
}

// jsonValues counts the values in the free-form fields of a message, such as plugins and vars.
func jsonValues(m protoreflect.Message) (n int64) {
	switch m := m.Interface().(type) {
	case *structpb.Value:
		n++
	case *structpb.Struct: // a shortcut: reading a map by reflection allocates for each entry
		for _, member := range m.GetFields() {
			n += jsonValues(member.ProtoReflect())
		}
		return n
	}
	protowalk.Nested(m, func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil || (f.IsMap() && f.MapValue().Message() == nil):
		case f.IsMap():
			for _, member := range v.Map().Range {
				n += jsonValues(member.Message())
			}
		case f.IsList():
			for i := range v.List().Len() {
				n += jsonValues(v.List().Get(i).Message())
			}
		default:
			n += jsonValues(v.Message())
		}
		return true
	})
	return n
}

// within calls compile, unless ctx ends or the result exceeds the limit.
func (t *txn) within(ctx context.Context, limit Limit, compile func()) (err error) {
	bytes := cmp.Or(int64(min(limit.Bytes, 1<<62)), (&usage{view: t.view, allowance: t.allowance}).defaultLimit())
	before, quota := t.from.usage.size, limit.Bytes != 0
	if quota {
		before += t.from.usage.expansion
	}
	t.meter.ctx, t.meter.limit = ctx, max(bytes+int64(limit.Slack), before+int64(limit.Slack/64))
	defer func() {
		r := recover()
		if r != nil && r != (abandoned{}) {
			panic(r) // vet:allow it is not ours to recover
		}
		if r != nil || t.meter.size > t.meter.limit || (quota && t.meter.size+t.expansion() > t.meter.limit) {
			if err = ctx.Err(); err == nil {
				err = &SizeError{uint64(bytes), t.costliest()}
			}
		}
	}()
	t.meter.expect(resource.Key{}, 0)
	compile()
	return nil
}

// maxCostliest is how many objects a SizeError names.
const maxCostliest = 3

// costliest names the objects that take the most of what has been compiled so far. Objects share
// the size of a resource evenly, and a service includes its routes.
func (t *txn) costliest() []string {
	sizes := map[resource.Key]int64{}
	for _, d := range t.meter.drafts {
		sizes[d.object] += d.size
	}
	for e := range t.view.Entries() {
		sizes[e.Key] += int64(proto.Size(e.Served())) + valueOverhead*jsonValues(e.Resource.ProtoReflect())
	}
	t.routes.Root().Walk(func(id []byte, r placedRoute) bool {
		sizes[resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: string(id)}] += r.size
		return false
	})
	t.parts.Root().Walk(func(at []byte, p part) bool {
		sizes[p.origin] += partSize(string(at), p.config)
		return false
	})
	t.out.Root().Walk(func(_ []byte, r *Resource) bool {
		origins := r.Origins
		if r.TypeURL == wire.VirtualHostType {
			origins = slices.DeleteFunc(slices.Clone(origins), func(k resource.Key) bool { return k.Kind == musterv1.Kind_KIND_SERVICE })
		}
		for _, k := range origins {
			sizes[k] += r.size() / int64(len(origins))
		}
		return false
	})
	for e := range t.view.All(musterv1.Kind_KIND_ROUTE) {
		sizes[resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: e.Resource.GetRoute().GetServiceId()}] += sizes[e.Key]
	}
	maps.DeleteFunc(sizes, func(k resource.Key, _ int64) bool { return k.ID == "" })
	keys := slices.SortedFunc(maps.Keys(sizes), func(a, b resource.Key) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID))
	})
	var names []string
	for _, k := range keys[:min(len(keys), maxCostliest)] {
		names = append(names, fmt.Sprintf("%s (%s%s or more)", k, t.factors(k), humanize.IBytes(uint64(sizes[k]))))
	}
	return names
}

// factors describes what multiplies in a service or route. It is empty or ends with a separator.
func (t *txn) factors(key resource.Key) string {
	e, found := t.view.Get(key)
	if !found {
		return ""
	}
	var text string
	add := func(n int, what string) {
		if n > 1 {
			text += fmt.Sprintf("%d %s, ", n, what)
		}
	}
	s, r := e.Resource.GetService(), e.Resource.GetRoute()
	add(len(s.GetHosts())+len(r.GetHosts()), "hosts")
	add(len(r.GetUris()), "URIs")
	if s != nil {
		add(len(slices.Collect(t.view.RoutesOf(key.ID))), "routes")
	}
	return text
}
