package ownership

import (
	"cmp"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// This file has the rule for objects that could get ACME's HTTP-01 challenges without being a route. The compiler puts the
// response before the routes of other owners.

// checkChallenges keeps the interceptors of others away from an owned ssl with acme, whichever comes first. An interceptor that
// was there first stays if it has a port that challenges do not use by default, because it can no longer change.
func (c *checker) checkChallenges(change state.Change) {
	e := change.After
	if _, intercepts := interceptedPort(e); intercepts && !differsInUpstream(resourceOf(change.Before).GetStreamRoute(), e.Resource.GetStreamRoute()) {
		if ssl := c.challenged(); ssl != nil {
			c.refuse(e.Key, "", "could take the HTTP-01 challenges of %s", ssl, "")
		}
	}
	if e.Owner() == "" || !hasChallenges(e) || (change.Before.Owner() == e.Owner() && hasChallenges(change.Before)) {
		return
	}
	for other := range entriesOf(c.After, musterv1.Kind_KIND_LISTENER, musterv1.Kind_KIND_STREAM_ROUTE, musterv1.Kind_KIND_XDS_RESOURCE) {
		if port, intercepts := interceptedPort(other); intercepts && other.Owner() != e.Owner() && slices.Contains([]int32{anyPort, 80, 9080}, port) {
			c.problems = append(c.problems, resource.Problem{
				Object: e.Key, Path: "acme", Code: resource.CodeConflict, Message: other.Key.String() + " could take its HTTP-01 challenges",
				Hint: "it does not belong to " + e.Owner() + "; have it removed, or take it over",
			})
			return
		}
	}
}

// anyPort stands for the ports of a raw xDS resource.
const anyPort = -1

// interceptedPort reports whether an entry gets plain HTTP requests before the group's routes do, and on which port. The port is 0
// for a stream route that has a listener.
func interceptedPort(e *state.Entry) (int32, bool) {
	stream, listener, raw := e.Resource.GetStreamRoute(), e.Resource.GetListener(), e.Resource.GetXdsResource().GetResource().GetTypeUrl()
	if raw == wire.ListenerType || raw == wire.VirtualHostType {
		return anyPort, true
	}
	return cmp.Or(stream.GetServerPort(), listener.GetPort()), (stream != nil && stream.GetSni() == "") || listener.GetProtocol() == "tcp"
}

// hasChallenges reports whether an entry is an enabled ssl with a name that HTTP-01 can validate.
func hasChallenges(e *state.Entry) bool {
	return e.Resource.GetSsl().GetAcme() != "" && slices.ContainsFunc(namesOf(e), func(name string) bool { return !strings.HasPrefix(name, "*") })
}
