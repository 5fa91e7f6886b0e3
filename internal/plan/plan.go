package plan

import (
	"bytes"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// UrgentNote ends the message of a refusal that names urgent changes, for clients that do not commit them.
const UrgentNote = ". Its urgent changes, such as deleted credentials, were not made either: send them by themselves"

// Plan holds the changes that make a group match the wanted objects. Only they are sent.
type Plan struct {
	// Puts are the new and changed objects, in the wanted order.
	Puts      []*musterv1.Change
	Deletions []*musterv1.Change

	wanted []*musterv1.Resource
	// same are the unchanged objects, as the server listed them.
	same map[resource.Key]*musterv1.Resource
}

// MaxSelected is how many ids and names a list request may have.
const MaxSelected = 1000

// Digests returns the request for what New compares with, at a revision (0: the current one). Its response has at
// least the stored versions of some objects, or the whole group if none are given.
func Digests(group string, revision uint64, of ...*musterv1.Resource) *musterv1.ListResourcesRequest {
	return &musterv1.ListResourcesRequest{Group: group, Settings: true, Revision: revision, PageSize: 10000, Digests: true, Ids: IDs(of)}
}

// IDs returns the ids for a list request that must return these objects; none if they are too many.
func IDs(objects []*musterv1.Resource) (ids []string) {
	if len(objects) <= MaxSelected {
		for _, r := range objects {
			ids = append(ids, resource.KeyOf(r).ID)
		}
	}
	return ids
}

// New normalizes the wanted objects in place and compares them with the stored digests.
func New(wanted []*musterv1.Resource, stored []*musterv1.StoredResource, deletions []*musterv1.Change) *Plan {
	p := &Plan{Deletions: deletions, wanted: wanted, same: map[resource.Key]*musterv1.Resource{}}
	held := ByKey(stored)
	gone := map[resource.Key]bool{}
	for _, del := range deletions {
		gone[Key(del)] = true
	}
	for _, r := range wanted {
		if key := resource.KeyOf(r); Holds(held[key], r) && !refersTo(r, gone) {
			p.same[key] = held[key].GetResource()
		} else {
			p.Puts = append(p.Puts, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		}
	}
	return p
}

// Deletions returns the deletions of the stored objects that are not kept, children first, so that each
// is listed instead of cascading. The settings are never deleted.
func Deletions(stored []*musterv1.StoredResource, keep func(resource.Key) bool) []*musterv1.Change {
	var keys []resource.Key
	for _, sr := range stored {
		if key := resource.KeyOf(sr.GetResource()); !keep(key) && key.Kind != musterv1.Kind_KIND_SETTINGS {
			keys = append(keys, key)
		}
	}
	order := map[musterv1.Kind]int{}
	for i, k := range resource.Kinds() {
		order[k] = -i // referring resources come first
	}
	slices.SortFunc(keys, func(x, y resource.Key) int {
		if d := order[x.Kind] - order[y.Kind]; d != 0 {
			return d
		}
		if x.Less(y) {
			return -1
		}
		return 1
	})
	changes := make([]*musterv1.Change, len(keys))
	for i, k := range keys {
		changes[i] = &musterv1.Change{Action: &musterv1.Change_Delete{Delete: k.Proto()}}
	}
	return changes
}

// Override prepares the plan for a transaction that also aborts a rollout, which may be nil. The plan was compared
// with the candidate, so the abort would undo the staged changes that the wanted objects agree with. Override adds
// them: the staged objects that seem unchanged, and the staged deletions of objects that are not kept.
func (p *Plan) Override(r *musterv1.Rollout, stored []*musterv1.StoredResource, keep func(resource.Key) bool) {
	held, staged := ByKey(stored), map[resource.Key]bool{}
	for _, k := range r.GetStaged() {
		key := resource.KeyFromProto(k)
		staged[key] = true
		if held[key] == nil && !keep(key) {
			p.Deletions = append(p.Deletions, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
		}
	}
	for _, wanted := range p.wanted {
		if key := resource.KeyOf(wanted); staged[key] && p.same[key] != nil {
			delete(p.same, key)
			p.Puts = append(p.Puts, &musterv1.Change{Action: &musterv1.Change_Put{Put: wanted}})
		}
	}
}

// Stages reports whether a rollout, which may be nil, stages one of the objects of a response.
func Stages(r *musterv1.Rollout, changes []*musterv1.ResourceChange) bool {
	staged := map[resource.Key]bool{}
	for _, k := range r.GetStaged() {
		staged[resource.KeyFromProto(k)] = true
	}
	return slices.ContainsFunc(changes, func(c *musterv1.ResourceChange) bool { return staged[resource.KeyFromProto(c.GetKey())] })
}

// Changes returns the transaction.
func (p *Plan) Changes() []*musterv1.Change { return slices.Concat(p.Puts, p.Deletions) }

// Complete adds the objects that were not sent to the response of the transaction, as unchanged.
func (p *Plan) Complete(resp *musterv1.CommitResponse, dryRun bool) {
	if len(p.same) == 0 {
		return
	}
	did := make(map[resource.Key]*musterv1.ResourceChange, len(resp.GetChanges()))
	for _, ch := range resp.GetChanges() {
		did[resource.KeyFromProto(ch.GetKey())] = ch
	}
	all := make([]*musterv1.ResourceChange, 0, len(did)+len(p.same))
	for _, r := range p.wanted {
		key := resource.KeyOf(r)
		ch := did[key]
		if ch == nil {
			ch = &musterv1.ResourceChange{Key: display.Key(r), Result: musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED}
			if dryRun {
				ch.Before = resource.Redact(r)
				resource.SetTimes(ch.Before, p.same[key])
				ch.After = ch.Before
			}
		}
		all = append(all, ch)
		delete(did, key)
	}
	for _, ch := range resp.GetChanges() {
		if did[resource.KeyFromProto(ch.GetKey())] != nil {
			all = append(all, ch)
		}
	}
	resp.Changes = all
}

// ByKey indexes stored objects.
func ByKey(stored []*musterv1.StoredResource) map[resource.Key]*musterv1.StoredResource {
	held := make(map[resource.Key]*musterv1.StoredResource, len(stored))
	for _, sr := range stored {
		held[resource.KeyOf(sr.GetResource())] = sr
	}
	return held
}

// Holds normalizes r and reports whether the stored object equals it. Masked secrets in r mean the
// stored ones.
func Holds(sr *musterv1.StoredResource, r *musterv1.Resource) bool {
	resource.Normalize(r)
	if sr == nil {
		return false
	}
	digest := resource.Digest(r)
	return bytes.Equal(digest, sr.GetDigest()) || bytes.Equal(digest, sr.GetMaskedDigest())
}

// refersTo reports whether r refers to a deleted object. Then r is sent even if unchanged, so that
// the server refuses the deletion instead of cascading to r.
func refersTo(r *musterv1.Resource, gone map[resource.Key]bool) bool {
	return len(gone) > 0 && slices.ContainsFunc(resource.References(r), func(ref resource.Reference) bool { return gone[ref.To] })
}

// Key returns the key of the object that a change puts or deletes.
func Key(c *musterv1.Change) resource.Key {
	if d := c.GetDelete(); d != nil {
		return resource.KeyFromProto(d)
	}
	return resource.KeyOf(c.GetPut())
}

// changeField is a field of a transaction: `changes[3].put.route.uris[0]`.
var changeField = regexp.MustCompile(`^changes\[(\d+)\](?:\.(?:put|delete))?(?:\.(.*))?$`)

// Locate returns the object and the path in it that a field of a transaction names. For any other field
// it returns the zero key and the field.
func Locate(field string, changes []*musterv1.Change) (key resource.Key, path string) {
	m := changeField.FindStringSubmatch(field)
	if m == nil {
		return key, field
	}
	i, err := strconv.Atoi(m[1])
	if err != nil || i >= len(changes) {
		return key, field
	}
	key = Key(changes[i])
	return key, strings.TrimPrefix(strings.TrimPrefix(m[2], resource.KindName(key.Kind)), ".")
}
