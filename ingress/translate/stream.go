package translate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// ownPorts are those that data planes have by default: for HTTP, HTTPS, Envoy's admin interface and metrics.
var ownPorts = []int32{9080, 9443, envoyAdminPort, 9902}

// streamRule gives the stream route of an ApisixRoute endpoints, and states that it wants its port.
func (t *translator) streamRule(u *unit, r *musterv1.StreamRoute, known map[string]backend) {
	backends := backendsOf(r.Upstream, known)
	convert.SettleVerification(r.Upstream, arePods(backends))
	r.Id, r.Sni, r.Upstream.Nodes = id(u.Key(), "stream", r.Id), strings.ToLower(r.Sni), nil
	t.state(portTopic(r), portUse{u.Namespace, r.Sni, r.Id})
	t.put(u.Key(), &musterv1.Resource{Kind: &musterv1.Resource_StreamRoute{StreamRoute: r}}, backends...)
}

// portUse is that of a stream route.
type portUse struct{ namespace, sni, id string }

func portTopic(r *musterv1.StreamRoute) Key {
	return Key{Kind: portUsers, Name: strconv.Itoa(int(r.ServerPort))}
}

// refusedStream returns why a stream route is not served, or "". A port belongs to the namespace of its oldest
// route, and TLS ends only with that namespace's certificates.
func (t *translator) refusedStream(u *unit, r *musterv1.StreamRoute) string {
	what := fmt.Sprint("the port ", r.ServerPort)
	users := t.stated(portTopic(r))
	for _, f := range users {
		use := f.value.(portUse)
		if use.id == r.Id {
			break
		}
		if first := users[0]; first.Namespace != u.Namespace || (use.namespace == u.Namespace && use.sni == r.Sni) {
			return lostTo(what, f.origin)
		}
	}
	if r.Sni != "" {
		if t.served(r.Sni).Namespace != u.Namespace {
			return r.Sni + " is not served on " + what + ": the namespace has no certificate for it"
		}
		if why := t.unverifiedClients(u, r.Sni); why != "" { // a wider certificate would let everybody in
			return r.Sni + " is not served on " + what + ": " + why
		}
	}
	if exposed, free := t.streamPort(r.ServerPort); !exposed && !free {
		return what + " is not served: it is reserved, or " + t.options.Service.String() + " must lead to it"
	}
	return ""
}

// streamPort reports whether the data planes' Service leads to a port for streams, and whether data planes can
// open it otherwise. A target port with a name may be any, so then none is known to be free.
func (t *translator) streamPort(port int32) (exposed, free bool) {
	if slices.Contains(ownPorts, port) || (port >= firstPort && port < firstPort+portCount) {
		return false, false
	}
	free = port >= 1024
	if s := body[corev1.Service](t.get(t.options.Service)); s != nil {
		for _, p := range s.Spec.Ports {
			switch leads := p.TargetPort.IntVal == port || (p.TargetPort == (intstr.IntOrString{}) && p.Port == port); {
			case leads && (p.Name == "http" || p.Name == "https" || p.Port == 80 || p.Port == 443):
				return false, false
			case leads:
				exposed = true
			case p.TargetPort.Type == intstr.String:
				free = false
			}
		}
	}
	return exposed, free
}
