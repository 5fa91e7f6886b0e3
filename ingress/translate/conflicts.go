package translate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// findConflicts marks the listeners that cannot share their port. First those lose that would take it from
// better ones. Of the others, two of one object both lose, else the later one.
func (g *gateway) findConflicts() {
	known := slices.DeleteFunc(slices.Clone(g.listeners), func(l *listener) bool { return routeKinds[l.Protocol] == nil })
	protocols := map[gatewayv1.PortNumber]gatewayv1.ProtocolType{}
	mixed := map[gatewayv1.PortNumber]bool{}
	for _, l := range known {
		protocols[l.Port] = cmp.Or(protocols[l.Port], l.Protocol)
		mixed[l.Port] = mixed[l.Port] || protocols[l.Port] != l.Protocol
	}
	// A Gateway can have thousands of listeners. Without another protocol on its port, one can only conflict with those of its host.
	contests := map[contest][]*listener{}
	for _, l := range known {
		c := contest{port: l.Port}
		if !mixed[l.Port] {
			c.host = l.host
		}
		contests[c] = append(contests[c], l)
	}
	for _, rivals := range contests {
		settleConflicts(rivals)
	}
}

// contest is what listeners compete for.
type contest struct {
	port gatewayv1.PortNumber
	host string
}

// settleConflicts is findConflicts for some listeners, which are in the order of precedence.
func settleConflicts(rivals []*listener) {
	for _, l := range rivals {
		if at := slices.IndexFunc(rivals, l.givesWayTo); at >= 0 {
			l.losesTo(rivals[at : at+1])
		}
	}
	var winners []*listener
	for len(rivals) > 0 {
		own := 1 // those of the next object
		for own < len(rivals) && rivals[own].parent == rivals[0].parent {
			own++
		}
		left := slices.DeleteFunc(slices.Clone(rivals[:own]), func(l *listener) bool { return l.conflict != nil || l.losesTo(winners) })
		winners = append(winners, slices.DeleteFunc(slices.Clone(left), func(l *listener) bool { return l.losesTo(left) })...)
		rivals = rivals[own:]
	}
}

// losesTo notes a conflict with one of the others, and reports whether there is one.
func (l *listener) losesTo(others []*listener) bool {
	for _, other := range others {
		switch {
		case l == other || l.Port != other.Port:
		case l.Protocol != other.Protocol:
			l.conflict = faultf("ProtocolConflict", "the listener %s of %s has the same port and a different protocol", other.Name, other.parent.Key())
		case l.host == other.host:
			l.conflict = faultf("HostnameConflict", "the listener %s of %s has the same port and hostname", other.Name, other.parent.Key())
		}
	}
	return l.conflict != nil
}

// givesWayTo reports whether the listener leaves its port to one with another protocol, whose hosts it would
// take down otherwise. The specification's precedence still lets a valid listener displace those of later ListenerSets,
// except between HTTPS and TLS: only muster cannot serve both.
func (l *listener) givesWayTo(other *listener) bool {
	if l.Port != other.Port || l.Protocol == other.Protocol {
		return false
	}
	sameObject, own, others := l.parent == other.parent, l.standing(), other.standing()
	if own == others {
		return sameObject && l.Protocol == "TLS" && other.Protocol == "HTTPS"
	}
	return own < others && (sameObject || own == invalidListener || (l.usesTLS() && other.usesTLS()))
}

func (l *listener) usesTLS() bool { return l.Protocol == "HTTPS" || l.Protocol == "TLS" }

// standing orders the claims of listeners to a port.
type standing int

const (
	invalidListener standing = iota
	validListener
	servedListener // its object has the port for its protocol already
)

// claim begins the message of a listener that has its port. The status has no other place for the port and protocol,
// which can be edited.
func (l *listener) claim() string {
	return fmt.Sprintf("it has the port %d for %s.", l.Port, l.Protocol)
}

// accepted returns the condition Accepted. A listener that was served keeps its claim while it is invalid.
func (l *listener) accepted() metav1.Condition {
	c := condition("Accepted", cmp.Or(l.refused, l.conflict))
	if l.conflict == nil && (l.fault() == nil || l.standing() == servedListener) {
		c.Message = strings.TrimSpace(l.claim() + " " + c.Message)
	}
	return c
}

func (l *listener) standing() standing {
	claimed := slices.ContainsFunc(l.parent.Status.Listeners, func(was gatewayv1.ListenerStatus) bool {
		c := meta.FindStatusCondition(was.Conditions, "Accepted")
		return c != nil && strings.HasPrefix(c.Message, l.claim())
	})
	switch {
	case claimed:
		return servedListener
	case l.refused != nil || l.badCert != nil:
		return invalidListener
	}
	return validListener
}
