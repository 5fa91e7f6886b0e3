package controller

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// transaction finds the changes that lead to a plan. The server takes all of them or none, and one
// namespace's mistake must not hold up the others: so it offers less of each object that is refused.
type transaction struct {
	plan    *translate.Plan
	digests map[resource.Key]string // of what the group has
	keys    map[resource.Key]bool   // of what may differ
	// settings are offered under their key, which no plan has.
	settings *musterv1.Resource
	// refusals say why each offer of an object was refused.
	refusals map[resource.Key][]refusal
	// waiting are the namespaces whose changes do not fit into the group, and why says so. held are the
	// objects that stay as they are for that reason (nil), or are replaced by a closed route.
	waiting []string
	why     string
	held    map[resource.Key]*musterv1.Resource
}

// refusal says what is wrong with an object, and with which field if that is known.
type refusal struct{ field, message string }

func (r refusal) String() string { return strings.TrimPrefix(r.field+": "+r.message, ": ") }

// maxOffers is the number of refusals after which every object stays as it is.
const maxOffers = 5

func newTransaction(plan *translate.Plan, digests map[resource.Key]string, keys []resource.Key) *transaction {
	tx := &transaction{plan: plan, digests: digests, keys: map[resource.Key]bool{}, refusals: map[resource.Key][]refusal{}, held: map[resource.Key]*musterv1.Resource{}}
	for _, key := range keys {
		item := plan.Items[key]
		if tx.keys[key] || item != nil && item.Digest == digests[key] {
			continue
		}
		if tx.keys[key] = true; item == nil {
			continue
		}
		if len(resource.SecretRefs(item.Resource)) > 0 { // a namespace could have them sent to itself
			tx.refuse(key, refusal{message: "Kubernetes objects cannot refer to the secrets of muster's servers"})
		} else if _, err := proto.Marshal(item.Resource); err != nil {
			tx.refuse(key, refusal{message: "a Secret contains data that is not valid UTF-8"})
		}
	}
	tx.closeGuarded(sortedKeys(tx.refusals))
	return tx
}

// inherit takes over the refusals of objects that have not changed, and closes the changed routes that
// they guard.
func (tx *transaction) inherit(refusals map[resource.Key][]refusal) {
	for _, guard := range sortedKeys(refusals) {
		tx.refusals[guard] = refusals[guard]
		if guard.Kind == musterv1.Kind_KIND_ROUTE || !tx.lacks(guard) || tx.servedInPart(guard) != nil {
			continue
		}
		for key := range tx.keys {
			if tx.refusals[key] == nil && tx.plan.Guards(guard, key) {
				tx.refuse(key, refusals[guard][0])
			}
		}
	}
}

// lacks reports whether the plan has an object that the group does not have as planned.
func (tx *transaction) lacks(key resource.Key) bool {
	item := tx.plan.Items[key]
	return item != nil && item.Digest != tx.digests[key]
}

// offer returns what the group shall have under a key, nil for nothing, unless it keeps what it has.
func (tx *transaction) offer(key resource.Key) (r *musterv1.Resource, keep bool) {
	if closed, held := tx.held[key]; held {
		return closed, closed == nil
	}
	if item := tx.plan.Items[key]; item != nil {
		r = item.Resource
	} else if key == resource.SettingsKey() {
		r = tx.settings
	}
	switch refused := len(tx.refusals[key]); {
	case refused == 0:
		return r, false
	case refused < maxOffers && r.GetRoute() != nil:
		if r = closedAfter(r.GetRoute(), tx.refusals[key]); refused > 1 {
			translate.KeepFirst(r.GetRoute())
		}
		return r, false
	case tx.servedInPart(key) != nil:
		return tx.servedInPart(key), false
	case refused == 1 && r.GetConsumer() != nil && tx.lacks(key), // the old version may admit more
		refused == 1 && r.GetCredential() != nil && (tx.lacks(key) || tx.lacks(resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: r.GetCredential().Consumer})):
		return nil, false
	case refused == 1 && r.GetStreamRoute().GetServerPort() != 0: // of an ApisixRoute; the old version may lack a guard
		r = proto.CloneOf(r)
		r.GetStreamRoute().Plugins, r.GetStreamRoute().Upstream = nil, &musterv1.Upstream{Scheme: "tcp"}
		return r, false
	case refused == 1 && tx.refusals[key][0].field == "settings.keep_escaped_slashes" && r != nil: // an owner's guard forbids it, but not the other settings
		r = proto.CloneOf(r)
		r.GetSettings().KeepEscapedSlashes = new(false)
		return r, false
	case refused == 1 && r.GetListener() != nil: // the hosts with valid certificates are served
		r = proto.CloneOf(r)
		l := r.GetListener()
		l.SslIds = slices.DeleteFunc(l.SslIds, func(id string) bool {
			ssl := resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: id}
			_, kept := tx.offer(ssl)
			return kept && tx.digests[ssl] == ""
		})
		return r, len(l.SslIds) == 0
	}
	return nil, true
}

// servedInPart returns a refused ssl of a listener without the certificates that were refused, so that those of other
// hosts are served and renewed. It returns nil if none is left, or if something else was refused.
func (tx *transaction) servedInPart(key resource.Key) *musterv1.Resource {
	item := tx.plan.Items[key]
	if item == nil || len(item.Resource.GetSsl().GetCerts()) == 0 {
		return nil
	}
	r := proto.CloneOf(item.Resource)
	s := r.GetSsl()
	certs, keys := append([]string{s.Cert}, s.Certs...), append([]string{s.Key}, s.Keys...)
	for _, why := range tx.refusals[key] { // each is about the offer that the earlier ones left
		at := certificateAt(why.field)
		if at < 0 || at >= len(certs) || len(certs) == 1 {
			return nil
		}
		certs, keys = slices.Delete(certs, at, at+1), slices.Delete(keys, at, at+1)
	}
	s.Cert, s.Key, s.Certs, s.Keys = certs[0], keys[0], certs[1:], keys[1:]
	return r
}

// certificateAt returns the position of the certificate that a field of an ssl holds, or -1.
func certificateAt(field string) (at int) {
	if field == "ssl.cert" {
		return 0
	}
	if _, err := fmt.Sscanf(field, "ssl.certs[%d]", &at); err != nil {
		return -1
	}
	return at + 1
}

// closedAfter returns what replaces a refused route, so that no wider route takes its requests: a closed
// one with the same match, then with ever less of it. It returns nil if no request can reach the route.
func closedAfter(r *musterv1.Route, refusals []refusal) *musterv1.Resource {
	var problems []resource.Problem
	switch len(refusals) {
	case 1:
		return translate.Closed(r)
	case 2:
		if narrow := withLiteralPath(r); !proto.Equal(narrow, r) {
			return translate.Closed(narrow)
		}
		problems = []resource.Problem{{Path: strings.TrimPrefix(refusals[1].field, "route.")}}
	case 3:
		problems = []resource.Problem{{Path: "vars"}, {Path: "methods"}, {Path: "remote_addrs"}}
	default:
		return nil
	}
	wider := closed.Route(r, nil, "", problems...)[0]
	// Wider hosts or listeners would be those of other namespaces.
	wider.ListenerIds = r.ListenerIds
	wider.Hosts = slices.DeleteFunc(wider.Hosts, func(host string) bool {
		return strings.HasPrefix(host, "*") && !slices.ContainsFunc(r.Hosts, func(own string) bool { return strings.EqualFold(own, host) })
	})
	if len(wider.Hosts) == 0 && len(r.Hosts) > 0 {
		return nil
	}
	return translate.Closed(wider)
}

// withLiteralPath cuts the regular expressions for a route's path to their literal start. Without them
// the route could take all paths of a host that it shares with others.
func withLiteralPath(r *musterv1.Route) *musterv1.Route {
	r = proto.CloneOf(r)
	for _, condition := range r.GetVars().GetValues() {
		parts := condition.GetListValue().GetValues()
		if len(parts) != 3 || parts[0].GetStringValue() != "uri" || !slices.Contains([]string{"~~", "~*"}, parts[1].GetStringValue()) {
			continue
		}
		if regex := parts[2].GetStringValue(); strings.HasPrefix(regex, "^") {
			parts[2] = structpb.NewStringValue("^" + regexp.QuoteMeta(strings.TrimSuffix(closed.Prefix(regex), "*")))
		}
	}
	return r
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
	blamed := map[resource.Key]refusal{}
	for _, v := range violationsOf(err) {
		key, field := tx.objectOf(v.GetField(), changes)
		if field != "" && blamed[key].field == "" && (len(tx.refusals[key]) < maxOffers || tx.servedInPart(key) != nil) {
			blamed[key] = refusal{field, v.GetDescription()}
		}
	}
	for key, why := range blamed {
		tx.refuse(key, why)
	}
	tx.closeGuarded(sortedKeys(blamed))
	return len(blamed) > 0
}

func violationsOf(err error) (all []*errdetails.BadRequest_FieldViolation) {
	for _, detail := range status.Convert(err).Details() {
		bad, _ := detail.(*errdetails.BadRequest)
		all = append(all, bad.GetFieldViolations()...)
	}
	return all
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

func (tx *transaction) refuse(key resource.Key, why refusal) {
	tx.keys[key], tx.refusals[key] = true, append(tx.refusals[key], why)
}

// closeGuarded closes the routes that would be served without the guards of refused objects. It comes
// after the refusals of routes themselves, as a second one widens a route. An object that the group has as planned
// is refused for a changed route that uses it, so only those are closed.
func (tx *transaction) closeGuarded(refused []resource.Key) {
	for _, key := range refused {
		if tx.servedInPart(key) != nil {
			continue
		}
		dependents := tx.plan.Guarded(key)
		if tx.lacks(key) {
			dependents = append(dependents, tx.credentialsOf(key)...)
		} else {
			dependents = slices.DeleteFunc(dependents, func(route resource.Key) bool { return !tx.lacks(route) })
		}
		for _, dependent := range dependents {
			if tx.refusals[dependent] == nil {
				tx.refuse(dependent, tx.refusals[key][0])
			}
		}
	}
}

// credentialsOf returns those of a consumer, which are removed with it.
func (tx *transaction) credentialsOf(consumer resource.Key) (keys []resource.Key) {
	if consumer.Kind != musterv1.Kind_KIND_CONSUMER {
		return nil
	}
	for key, item := range tx.plan.Items {
		if item.Resource.GetCredential().GetConsumer() == consumer.ID {
			keys = append(keys, key)
		}
	}
	return keys
}

// refusedOwners returns the refusals by object of Kubernetes.
func refusedOwners(plan *translate.Plan, refusals map[resource.Key][]refusal) map[translate.Key]string {
	out := map[translate.Key]string{}
	for _, key := range sortedKeys(refusals) {
		// Such a listener is served to its other owners, and that of the refused ssl is told anyway.
		if len(refusals[key]) == 1 && strings.HasPrefix(refusals[key][0].field, "listener.ssl_ids") {
			continue
		}
		for _, owner := range plan.Owners(key) {
			if why := refusals[key][0].String(); !strings.Contains(out[owner], why) {
				out[owner] = strings.TrimPrefix(out[owner]+"; "+why, "; ")
			}
		}
	}
	return out
}
