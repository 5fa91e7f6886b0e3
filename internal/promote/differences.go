package promote

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The states of a Difference. They appear in the JSON output.
const (
	OnlyInTarget = "only_in_target"
	OnlyInSource = "only_in_source"
	Differs      = "differs"
)

// Difference is an object in which the groups differ after a promotion. It has no values, and so no secrets.
type Difference struct {
	Key   resource.Key
	State string
	// Fields are those that differ, without the ones that belong to an environment.
	Fields []string
	// Selected is set for an object of the target in the part of the group that is promoted.
	Selected bool
	// UsedBy is an object that refers to a selected one which only the target has; zero if there is none.
	UsedBy resource.Key
}

// differences compares the objects that were not copied. The selected ones come first.
func differences(environment Environment, copied, selected []resource.Key, source, after Objects) []Difference {
	own := addresses(after)
	foreign := addresses(source).without(own)
	rest := after.without(selected)
	both := maps.Clone(after)
	maps.Copy(both, source)
	used := users(after)
	var first, others []Difference
	for _, key := range slices.SortedFunc(maps.Keys(both.without(copied)), compareKeys) {
		d := Difference{Key: key, State: Differs, Selected: after[key] != nil && rest[key] == nil}
		switch {
		case after[key] == nil:
			d.State = OnlyInSource
		case source[key] == nil:
			d.State = OnlyInTarget
			if d.Selected {
				d.UsedBy = used[key]
			}
		default:
			l := &localizer{environment: environment, foreign: foreign, own: own}
			if d.Fields = l.differingFields(source[key], after[key]); len(d.Fields) == 0 {
				continue
			}
		}
		if d.Selected {
			first = append(first, d)
		} else {
			others = append(others, d)
		}
	}
	return append(first, others...)
}

// differingFields returns the fields that a copy would change in the target's object, of any kind.
func (l *localizer) differingFields(source, target *musterv1.Resource) (paths []string) {
	r := l.object(proto.CloneOf(source), nil, target)
	switch k := r.GetKind().(type) {
	case *musterv1.Resource_Upstream:
		l.upstream("", k.Upstream, nil, target.GetUpstream())
	case *musterv1.Resource_StreamRoute:
		route, t := k.StreamRoute, target.GetStreamRoute()
		route.ServerAddr, route.ServerPort, route.Sni, route.ListenerId = t.GetServerAddr(), t.GetServerPort(), t.GetSni(), t.GetListenerId()
		route.Upstream, route.UpstreamId = l.backend(route, (*musterv1.StreamRoute)(nil), t)
		l.plugins(route.GetPlugins(), nil, t.GetPlugins())
	case *musterv1.Resource_Listener:
		t := target.GetListener()
		k.Listener.Address, k.Listener.Port, k.Listener.SslIds = t.GetAddress(), t.GetPort(), t.GetSslIds()
	case *musterv1.Resource_Ssl:
		s, t := k.Ssl, target.GetSsl()
		s.Snis, s.Cert, s.Key, s.Certs, s.Keys = t.GetSnis(), t.GetCert(), t.GetKey(), t.GetCerts(), t.GetKeys()
		s.Acme = t.GetAcme() // like a certificate, an issuer belongs to its environment
		if s.GetClient() != nil && t.GetClient() != nil {
			s.Client.Ca = t.GetClient().GetCa()
		}
	case *musterv1.Resource_Consumer:
		l.plugins(k.Consumer.GetPlugins(), nil, target.GetConsumer().GetPlugins())
	case *musterv1.Resource_ConsumerGroup:
		l.plugins(k.ConsumerGroup.GetPlugins(), nil, target.GetConsumerGroup().GetPlugins())
	case *musterv1.Resource_Credential:
		l.plugins(k.Credential.GetPlugins(), nil, target.GetCredential().GetPlugins())
	}
	r, _, _ = resource.Unmask(r, target)
	resource.Normalize(r)
	for _, f := range resource.DiffFields(target, r) {
		paths = append(paths, f.Path)
	}
	return paths
}
