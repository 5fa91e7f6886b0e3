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
	var known offerIndex
	for _, o := range offers {
		known.add(o)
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
		o := offer{s, snisOf(s), e.Created}
		if other := known.withNameOf(o); other != nil {
			return refuse(other.GetId(), id, " are for the same name", "keep one of them")
		}
		// The filter client-certificates knows the names of the group only, so a client could
		// shake hands for one name and ask for the other.
		if other := known.verifyingOtherwise(s); other != nil {
			return refuse(other.GetId(), id, " differ in their client certificate settings", "give them the same `client`, or use a separate listener for each")
		}
		known.add(o)
		offers = append(offers, o)
	}
	return offers
}

// offerIndex finds the offers of a listener that conflict with another.
type offerIndex struct {
	byName map[string]*musterv1.Ssl
	// verifying has the first ssl, and the first that verifies clients differently.
	verifying []*musterv1.Ssl
}

// claimedNames returns the names of an offer, where "" stands for all others.
func claimedNames(o offer) []string {
	if len(o.names) == 0 {
		return []string{""}
	}
	return o.names
}

func (x *offerIndex) add(o offer) {
	if x.byName == nil {
		x.byName = map[string]*musterv1.Ssl{}
	}
	for _, name := range claimedNames(o) {
		x.byName[name] = o.ssl
	}
	if len(x.verifying) == 0 || (len(x.verifying) == 1 && x.verifyingOtherwise(o.ssl) != nil) {
		x.verifying = append(x.verifying, o.ssl)
	}
}

// withNameOf returns an ssl that has one of the offer's names, nil for none.
func (x *offerIndex) withNameOf(o offer) *musterv1.Ssl {
	for _, name := range claimedNames(o) {
		if other := x.byName[name]; other != nil {
			return other
		}
	}
	return nil
}

// verifyingOtherwise returns an ssl with other settings for client certificates than s, nil for none.
func (x *offerIndex) verifyingOtherwise(s *musterv1.Ssl) *musterv1.Ssl {
	for _, other := range x.verifying {
		if !proto.Equal(verification(s), verification(other)) {
			return other
		}
	}
	return nil
}
