package rollback

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/certificate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Difference leads from what data planes serve to the earlier content, with its secrets resolved.
type Difference struct {
	Before, After state.View
	Changes       []state.Change
}

// KeepCertificates returns the objects to write in place of the earlier ones, in key order, so that no expired certificate takes
// over from a valid one. They are the earlier objects with today's certificates and keys. A certificate takes over in the same
// object, for the same server name, or as a client certificate with the same subject.
//
// During a rollout there is a difference for each side, with the same After; the first one has precedence. The problems have a
// warning for each certificate that stays, and a refusal where one ssl would need the certificates of several.
func KeepCertificates(now time.Time, sides ...Difference) (objects []*musterv1.Resource, problems resource.Problems) {
	k := &keeper{now: now, kept: map[resource.Key]*musterv1.Resource{}, chains: map[slotKey]certificate.Chains{}}
	for _, d := range sides {
		k.keepSsls(d)
		k.keepServerNames(d)
	}
	for _, d := range sides { // upstreams may refer to the ssls
		k.keepClientCertificates(d)
	}
	for _, key := range slices.SortedFunc(maps.Keys(k.kept), func(a, b resource.Key) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID)) }) {
		objects = append(objects, k.kept[key])
	}
	return objects, k.problems
}

// keeper collects the result of KeepCertificates.
type keeper struct {
	now      time.Time
	kept     map[resource.Key]*musterv1.Resource
	chains   map[slotKey]certificate.Chains // of the slots in kept that were set
	problems resource.Problems
}

type slotKey struct {
	object resource.Key
	path   string
}

// holder is a slot of a stored object, with the certificates that it stands for. The zero value has none.
type holder struct {
	slotKey
	entry  *state.Entry
	slot   certificate.Slot
	chains certificate.Chains
}

// holderOf returns a slot in an entry, which may be nil or another version of the slot's object.
func holderOf(e *state.Entry, slot certificate.Slot) holder {
	if e == nil {
		return holder{}
	}
	slot = slot.In(e.Resource)
	return holder{slotKey{e.Key, slot.Path}, e, slot, slot.In(e.Served()).Chains()}
}

func sslHolder(e *state.Entry) holder { return holderOf(e, certificate.Of(nil)) }

// presented returns the holder of the certificate that an upstream presents: itself, or the ssl that it refers to.
func (h holder) presented(v state.View) holder {
	if h.slot.SslID() == "" {
		return h
	}
	e, _ := v.Get(resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: h.slot.SslID()})
	return sslHolder(e)
}

// keep gives a slot today's certificates if its own would replace them with an expired one. The first call for a slot counts.
func (k *keeper) keep(today, earlier holder) {
	expired := earlier.chains.ExpiredInPlaceOf(today.chains, k.now)
	if expired == nil || k.chains[earlier.slotKey] != nil {
		return
	}
	if k.kept[earlier.object] == nil {
		k.kept[earlier.object] = proto.CloneOf(earlier.entry.Resource)
	}
	earlier.slot.In(k.kept[earlier.object]).Set(today.slot)
	k.chains[earlier.slotKey] = today.chains
	message := "keeps the current certificate and key"
	if today.object != earlier.object {
		message = "gets the current certificate and key of " + today.object.String()
	}
	k.problems = append(k.problems, resource.Problem{
		Object: earlier.object, Path: earlier.path, Warning: true, Message: message + ", because the earlier certificate " + certificate.ExpiredAt(expired),
	})
}

// keepSsls covers the ssls that exist before and after.
func (k *keeper) keepSsls(d Difference) {
	for _, c := range d.Changes {
		if c.Key.Kind == musterv1.Kind_KIND_SSL && c.Before != nil && c.After != nil {
			k.keep(sslHolder(c.Before), sslHolder(c.After))
		}
	}
}

// keepServerNames covers the names that go to another ssl, as after a renewal that changed the snis and so the derived id.
func (k *keeper) keepServerNames(d Difference) {
	holders := map[*state.Entry]holder{} // an ssl may have many names
	parsed := func(e *state.Entry) holder {
		if holders[e].entry == nil {
			holders[e] = sslHolder(e)
		}
		return holders[e]
	}
	refused := map[resource.Key]bool{}
	for _, m := range d.movedNames() {
		today, earlier := parsed(m.from), parsed(m.to)
		expired := earlier.chains.ExpiredInPlaceOf(today.chains, k.now)
		if expired == nil || m.fromDefault && !today.chains.Covers(m.name) || m.toDefault && !earlier.chains.Covers(m.name) {
			continue
		}
		valid := earlier.chains.Valid(k.now)
		needed := func(name string) bool { return valid.Covers(name) && !today.chains.Covers(name) }
		switch kept := k.chains[earlier.slotKey]; {
		case kept == nil && !slices.ContainsFunc(m.to.Resource.GetSsl().GetSnis(), needed):
			k.keep(today, earlier)
		case !kept.Covers(m.name) && today.chains.Covers(m.name) && !refused[earlier.object]:
			refused[earlier.object] = true
			k.problems = append(k.problems, resource.Problem{
				Object: earlier.object, Path: earlier.path, Code: resource.CodeConflict,
				Message: fmt.Sprintf("%s, and would replace the valid certificate of %s for %s, which does not cover its other names", certificate.ExpiredAt(expired), today.object, m.name),
				Hint:    "choose a later revision, or apply the earlier objects without this ssl",
			})
		}
	}
}

// keepClientCertificates covers the upstreams.
func (k *keeper) keepClientCertificates(d Difference) {
	var replaced []holder // what the changed objects present today
	for _, c := range d.Changes {
		for _, h := range upstreamHolders(c.Before) {
			if h = h.presented(d.Before); len(h.chains.Valid(k.now)) > 0 {
				replaced = append(replaced, h)
			}
		}
	}
	for _, c := range d.Changes {
		for _, earlier := range upstreamHolders(c.After) {
			source := earlier.presented(d.After)
			if earlier.chains = source.chains; k.chains[source.slotKey] != nil || earlier.chains.Expired(k.now, nil) == nil {
				continue
			}
			today := holderOf(c.Before, earlier.slot).presented(d.Before)
			if today.chains == nil { // the upstream may have another name today, or be in another object
				if i := slices.IndexFunc(replaced, func(h holder) bool { return h.chains.SameSubject(earlier.chains) }); i >= 0 {
					today = replaced[i]
				}
			}
			k.keep(today, earlier)
		}
	}
}

// upstreamHolders returns the slots of the upstreams in an entry, which may be nil.
func upstreamHolders(e *state.Entry) (holders []holder) {
	if e != nil && e.Key.Kind != musterv1.Kind_KIND_SSL {
		for _, slot := range certificate.Slots(e.Resource) {
			holders = append(holders, holderOf(e, slot))
		}
	}
	return holders
}
