package rollback

import (
	"crypto/x509"
	"fmt"
	"iter"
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
// object, for the same server name, or as a client certificate with the same subject. An owner's keys stay in that owner's objects.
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
	for _, key := range slices.SortedFunc(maps.Keys(k.kept), compareKeys) {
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

const clientCAPath = "client.ca"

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
	if name := today.entry.Owner(); name != "" && name != earlier.entry.Owner() { // others could read the key in its new place
		return
	}
	if today.slot.Issuer() != "" {
		k.keepIssuer(today, earlier, expired)
		return
	}
	earlier.slot.In(k.override(earlier.entry)).Set(today.slot)
	k.chains[earlier.slotKey] = today.chains
	message := "keeps the current certificate and key"
	if today.object != earlier.object {
		message = "gets the current certificate and key of " + today.object.String()
	}
	k.problems = append(k.problems, resource.Problem{
		Object: earlier.object, Path: earlier.path, Warning: true, Message: message + ", because the earlier certificate " + certificate.ExpiredAt(expired),
	})
}

// keepIssuer is keep for a certificate from an ACME issuer, whose key must not be written into an object. The ssl loses the names
// that have no certificate today, because the issuer may not allow them. With a client CA it keeps them, so that they stay guarded.
func (k *keeper) keepIssuer(today, earlier holder, expired *x509.Certificate) {
	ssl := earlier.entry.Resource.GetSsl()
	names := slices.DeleteFunc(slices.Clone(ssl.GetSnis()), func(name string) bool {
		return ssl.GetClient() == nil && (name == "*" || !today.chains.Covers(name))
	})
	if ssl.GetAcme() != "" || !certificate.Served(ssl) || len(names) == 0 { // a claim gets the newest certificate anyway
		return
	}
	kept := k.override(earlier.entry).GetSsl()
	certificate.Of(kept).Set(today.slot)
	kept.Snis, k.chains[earlier.slotKey] = names, today.chains
	message := "gets its certificates from the issuer " + today.slot.Issuer()
	if len(names) < len(ssl.GetSnis()) {
		message += ", and only for the names that have one today"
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
			k.keepClientCA(c)
		}
	}
}

// keepClientCA gives an ssl today's client CA, if its own would admit nobody.
func (k *keeper) keepClientCA(c state.Change) {
	of := func(r *musterv1.Resource) string { return r.GetSsl().GetClient().GetCa() }
	today, earlier := certificate.Authorities(of(c.Before.Served())), certificate.Authorities(of(c.After.Served()))
	slot := slotKey{c.Key, clientCAPath}
	if len(earlier) == 0 || len(earlier.Valid(k.now)) > 0 || len(today.Valid(k.now)) == 0 || k.chains[slot] != nil {
		return
	}
	k.override(c.After).GetSsl().Client.Ca, k.chains[slot] = of(c.Before.Resource), today
	k.problems = append(k.problems, resource.Problem{
		Object: c.Key, Path: clientCAPath, Warning: true, Message: "keeps the current CA, because the earlier one " + certificate.ExpiredAt(earlier[0][0]),
	})
}

// override returns the object that is written in place of an earlier one.
func (k *keeper) override(earlier *state.Entry) *musterv1.Resource {
	if k.kept[earlier.Key] == nil {
		k.kept[earlier.Key] = proto.CloneOf(earlier.Resource)
	}
	return k.kept[earlier.Key]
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
		if expired == nil {
			continue
		}
		uncoveredToday := m.fromDefault && !today.chains.Covers(m.name)
		uncoveredEarlier := m.toDefault && !earlier.chains.Covers(m.name)
		if uncoveredToday || uncoveredEarlier {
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
	for e := range withUpstreams(d.Before, d.Changes, func(c state.Change) *state.Entry { return c.Before }) {
		for _, h := range upstreamHolders(e) {
			if h = h.presented(d.Before); len(h.chains.Valid(k.now)) > 0 {
				replaced = append(replaced, h)
			}
		}
	}
	for e := range withUpstreams(d.After, d.Changes, func(c state.Change) *state.Entry { return c.After }) {
		for _, earlier := range upstreamHolders(e) {
			source := earlier.presented(d.After)
			if earlier.chains = source.chains; k.chains[source.slotKey] != nil || earlier.chains.Expired(k.now, nil) == nil {
				continue
			}
			current, _ := d.Before.Get(e.Key)
			today := holderOf(current, earlier.slot).presented(d.Before)
			if today.chains == nil || (current == e && len(today.chains.Valid(k.now)) == 0) { // the upstream may have another name today, or be in another object
				if i := slices.IndexFunc(replaced, func(h holder) bool { return h.chains.SameSubject(earlier.chains) }); i >= 0 {
					today = replaced[i]
				}
			}
			k.keep(today, earlier)
		}
	}
}

// withUpstreams yields one side of each change, and the services and upstreams that it refers to, each once.
func withUpstreams(v state.View, changes []state.Change, side func(state.Change) *state.Entry) iter.Seq[*state.Entry] {
	var entries []*state.Entry
	seen := map[resource.Key]bool{}
	add := func(e *state.Entry) {
		if e != nil && !seen[e.Key] {
			seen[e.Key], entries = true, append(entries, e)
		}
	}
	for _, c := range changes {
		add(side(c))
	}
	for i := 0; i < len(entries); i++ { //nolint:intrange // it grows
		for _, ref := range append(resource.References(entries[i].Resource), resource.PluginReferences(entries[i].Resource)...) {
			if ref.To.Kind == musterv1.Kind_KIND_UPSTREAM || ref.To.Kind == musterv1.Kind_KIND_SERVICE {
				e, _ := v.Get(ref.To)
				add(e)
			}
		}
	}
	return slices.Values(entries)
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
