package compile

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// ofListeners reports whether only the listeners that name an ssl offer it.
func ofListeners(s *musterv1.Ssl) bool { return s.GetType() == "listener" }

// offersOf returns the certificates of a listener: those of the group that it offers, and its own.
// With a problem it returns none.
func (t *txn) offersOf(l *musterv1.Listener, group []offer) []offer {
	offers := slices.DeleteFunc(slices.Clone(group), func(o offer) bool { return !offered(l, o.ssl.GetId()) })
	refuse := func(one, other, message, hint string) []offer {
		problem := resource.Problem{Code: resource.CodeConflict, Message: "the ssls " + one + " and " + other + " of the listener " + l.GetId() + message, Hint: hint}
		for _, key := range []resource.Key{listenerKey(l.GetId()), {Kind: musterv1.Kind_KIND_SSL, ID: one}, {Kind: musterv1.Kind_KIND_SSL, ID: other}} {
			t.problem(key, problem) // a change of any of them may be the cause
		}
		return nil
	}
	for _, id := range l.GetSslIds() {
		e, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: id})
		if !found {
			continue
		}
		s := e.Served().GetSsl()
		if !ofListeners(s) || !serves(s) {
			continue
		}
		if t.fail(listenerKey(l.GetId()), leftOut, t.sslProblems(s)) {
			return nil // another certificate would take over its names
		}
		names := snisOf(s)
		for _, other := range offers {
			if len(names)+len(other.names) == 0 || slices.ContainsFunc(names, func(name string) bool { return slices.Contains(other.names, name) }) {
				return refuse(other.ssl.GetId(), id, " are for the same name", "keep one of them")
			}
			// The filter client-certificates knows the names of the group only, so a client could
			// shake hands for one name and ask for the other.
			if !proto.Equal(verification(s), verification(other.ssl)) {
				return refuse(other.ssl.GetId(), id, " differ in their client certificate settings", "give them the same `client`, or use a separate listener for each")
			}
		}
		offers = append(offers, offer{s, names, e.Created})
	}
	return offers
}
