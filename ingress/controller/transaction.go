package controller

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// transaction finds the changes that lead to a plan. The server takes all of them or none, and one
// namespace's mistake must not hold up the others: so it offers less of each object that is refused.
type transaction struct {
	plan    *translate.Plan
	digests map[resource.Key]string // of what the group has
	keys    map[resource.Key]bool   // of what may differ
	// refusals say why each offer of an object was refused.
	refusals map[resource.Key][]string
}

// maxOffers is the number of refusals after which every object stays as it is.
const maxOffers = 3

func newTransaction(plan *translate.Plan, digests map[resource.Key]string, keys []resource.Key) *transaction {
	tx := &transaction{plan: plan, digests: digests, keys: map[resource.Key]bool{}, refusals: map[resource.Key][]string{}}
	for _, key := range keys {
		item := plan.Items[key]
		if tx.keys[key] || item != nil && item.Digest == digests[key] {
			continue
		}
		if tx.keys[key] = true; item == nil {
			continue
		}
		if len(resource.SecretRefs(item.Resource)) > 0 { // a namespace could have them sent to itself
			tx.refuse(key, "Kubernetes objects cannot refer to the secrets of muster's servers")
		} else if _, err := proto.Marshal(item.Resource); err != nil {
			tx.refuse(key, "a Secret contains data that is not valid UTF-8")
		}
	}
	tx.closeGuarded(sortedKeys(tx.refusals))
	return tx
}

// offer returns what the group shall have under a key, nil for nothing, unless it keeps what it has.
func (tx *transaction) offer(key resource.Key) (r *musterv1.Resource, keep bool) {
	if item := tx.plan.Items[key]; item != nil {
		r = item.Resource
	}
	switch refused := len(tx.refusals[key]); {
	case refused == 0:
		return r, false
	case refused == 1 && r.GetRoute() != nil:
		return translate.Closed(r.GetRoute()), false
	case refused == 2 && r.GetRoute() != nil:
		return nil, false
	case refused == 1 && r.GetListener() != nil: // the hosts with valid certificates are served
		r = proto.CloneOf(r)
		l := r.GetListener()
		l.SslIds = slices.DeleteFunc(l.SslIds, func(id string) bool {
			ssl := resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: id}
			return tx.refusals[ssl] != nil && tx.digests[ssl] == ""
		})
		return r, len(l.SslIds) == 0
	}
	return nil, true
}

// changes returns the puts first, so that deleting a service takes no route that has left it.
func (tx *transaction) changes() []*musterv1.Change {
	var puts, deletes []*musterv1.Change
	for _, key := range sortedKeys(tx.keys) {
		digest, there := tx.digests[key]
		switch r, keep := tx.offer(key); {
		case keep:
		case r == nil && there:
			deletes = append(deletes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
		case r != nil && string(resource.Digest(r)) != digest:
			puts = append(puts, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		}
	}
	return append(puts, deletes...)
}

func sortedKeys[T any](m map[resource.Key]T) []resource.Key {
	return slices.SortedFunc(maps.Keys(m), func(a, b resource.Key) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID)) })
}

func keyOf(c *musterv1.Change) resource.Key {
	if c.GetPut() != nil {
		return resource.KeyOf(c.GetPut())
	}
	return resource.KeyFromProto(c.GetDelete())
}

// message names, for the group's history, an object of Kubernetes behind the changes.
func (tx *transaction) message(changes []*musterv1.Change) string {
	if owners := tx.plan.Owners(keyOf(changes[0])); len(owners) == 1 && owners[0].Kind != "" {
		return "Kubernetes: " + owners[0].String()
	}
	return "Kubernetes"
}

// learn notes what the server refused, and reports whether another attempt would differ.
func (tx *transaction) learn(err error, changes []*musterv1.Change) bool {
	blamed := map[resource.Key]string{}
	for _, detail := range status.Convert(err).Details() {
		bad, _ := detail.(*errdetails.BadRequest)
		for _, v := range bad.GetFieldViolations() {
			if key, field := tx.objectOf(v.GetField(), changes); field != "" && blamed[key] == "" && len(tx.refusals[key]) < maxOffers {
				blamed[key] = field + ": " + v.GetDescription()
			}
		}
	}
	for key, why := range blamed {
		tx.refuse(key, why)
	}
	tx.closeGuarded(sortedKeys(blamed))
	return len(blamed) > 0
}

// objectOf returns the object that a violation is about and its field, empty if there is none.
func (tx *transaction) objectOf(path string, changes []*musterv1.Change) (key resource.Key, field string) {
	var at uint
	if n, _ := fmt.Sscanf(path, "changes[%d].%s", &at, &field); n == 2 && at < uint(len(changes)) {
		return keyOf(changes[at]), strings.TrimPrefix(field, "put.")
	}
	for key := range tx.digests { // one that the changes make invalid
		if strings.HasPrefix(path+".", key.String()+".") {
			return key, path
		}
	}
	return key, ""
}

func (tx *transaction) refuse(key resource.Key, why string) {
	tx.keys[key], tx.refusals[key] = true, append(tx.refusals[key], why)
}

// closeGuarded closes the routes that would be served without the guards of refused objects. It comes
// after the refusals of routes themselves, as a second one deletes a route.
func (tx *transaction) closeGuarded(refused []resource.Key) {
	for _, key := range refused {
		if item := tx.plan.Items[key]; item == nil || item.Digest == tx.digests[key] { // the group has it as planned
			continue
		}
		for _, route := range tx.plan.Guarded(key) {
			if tx.refusals[route] == nil {
				tx.refuse(route, tx.refusals[key][0])
			}
		}
	}
}

// refusedOwners returns the refusals by object of Kubernetes.
func (tx *transaction) refusedOwners() map[translate.Key]string {
	out := map[translate.Key]string{}
	for _, key := range sortedKeys(tx.refusals) {
		for _, owner := range tx.plan.Owners(key) {
			if why := tx.refusals[key][0]; !strings.Contains(out[owner], why) {
				out[owner] = strings.TrimPrefix(out[owner]+"; "+why, "; ")
			}
		}
	}
	return out
}
