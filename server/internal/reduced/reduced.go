package reduced

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The fields are copied by name, because reflection would add a twentieth to a compilation. A test fails for a field that is missing here.

// Service returns a service without its details, and without the upstreams that it contains; nil for nil. Like all
// results of this package, it shares the other fields with the argument.
func Service(s *musterv1.Service) *musterv1.Service {
	if s == nil {
		return nil
	}
	return &musterv1.Service{
		Id: s.Id, Name: s.Name, Desc: s.Desc, Labels: ownerLabel(s.Labels), Type: s.Type, Hosts: s.Hosts, PathPrefix: s.PathPrefix,
		StripPathPrefix: s.StripPathPrefix, Plugins: s.Plugins, EnableWebsocket: s.EnableWebsocket, UpstreamId: s.UpstreamId, ListenerIds: s.ListenerIds,
	}
}

// Upstream returns an upstream without its details; nil for nil.
func Upstream(u *musterv1.Upstream) *musterv1.Upstream {
	if u == nil {
		return nil
	}
	return &musterv1.Upstream{
		Id: u.Id, Name: u.Name, Desc: u.Desc, Labels: ownerLabel(u.Labels), Type: u.Type, HashOn: u.HashOn, Key: u.Key, Scheme: u.Scheme,
		PassHost: u.PassHost, UpstreamHost: u.UpstreamHost, Retries: u.Retries, RetryTimeout: u.RetryTimeout, RetryStatuses: u.RetryStatuses,
		Timeout: u.Timeout, KeepalivePool: u.KeepalivePool, Tls: u.Tls, Checks: u.Checks,
		ServiceName: u.ServiceName, DiscoveryType: u.DiscoveryType, DiscoveryArgs: u.DiscoveryArgs,
	}
}

// Object reduces a service, upstream or plugin config, and returns other objects as they are. A service keeps its
// [display.Name], even if that comes from its nodes.
func Object(r *musterv1.Resource) *musterv1.Resource {
	switch kind := r.GetKind().(type) {
	case *musterv1.Resource_Service:
		s := Service(kind.Service)
		if name := display.Name(r); name != s.GetId() {
			s.Name = name
		}
		return &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: s}}
	case *musterv1.Resource_Upstream:
		return &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: Upstream(kind.Upstream)}}
	case *musterv1.Resource_PluginConfig:
		c := kind.PluginConfig
		config := &musterv1.PluginConfig{Id: c.GetId(), Name: c.GetName(), Desc: c.GetDesc(), Labels: ownerLabel(c.GetLabels()), Plugins: c.GetPlugins()}
		return &musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: config}}
	}
	return r
}

// Equal reports whether two services, upstreams or plugin configs differ at most in their details. It is false for other
// kinds, and for nil.
func Equal(a, b *musterv1.Resource) bool {
	if a.GetService() == nil && a.GetUpstream() == nil && a.GetPluginConfig() == nil {
		return false
	}
	return a.GetService().GetName() == b.GetService().GetName() && proto.Equal(Object(a), Object(b)) &&
		EqualUpstreams(a, b, func(x, y *musterv1.Upstream) bool { return proto.Equal(Upstream(x), Upstream(y)) })
}

// EqualUpstreams reports whether two objects are or contain upstreams at the same places, and equal holds for each pair.
func EqualUpstreams(a, b *musterv1.Resource, equal func(x, y *musterv1.Upstream) bool) bool {
	all := func(r *musterv1.Resource) []*musterv1.Upstream {
		return append([]*musterv1.Upstream{r.GetUpstream(), r.GetService().GetUpstream()}, r.GetService().GetUpstreams()...)
	}
	return slices.EqualFunc(all(a), all(b), func(x, y *musterv1.Upstream) bool { return x == y || (x != nil && y != nil && equal(x, y)) })
}

func ownerLabel(labels map[string]string) map[string]string {
	if name, found := labels[owner.Label]; found {
		return map[string]string{owner.Label: name}
	}
	return nil
}
