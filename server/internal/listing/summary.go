package listing

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/expiry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// maxSummarized bounds the hosts and the paths of a summary.
const maxSummarized = 20

// Summary returns the summary of an entry of a view, without its upstream and health.
func Summary(view state.View, e *state.Entry) *musterv1.ObjectSummary {
	r, parent := e.Resource, parentOf(view, e.Resource)
	service := cmp.Or(r.GetService(), parent.GetService())
	hosts, paths := hostsOf(service, r.GetRoute()), pathsOf(service, r.GetRoute())
	switch {
	case r.GetSsl() != nil:
		hosts = r.GetSsl().GetSnis()
	case r.GetStreamRoute() != nil:
		hosts = strings.Fields(r.GetStreamRoute().GetSni())
	}
	s := &musterv1.ObjectSummary{
		Hosts: hosts[:min(len(hosts), maxSummarized)], HostCount: uint32(len(hosts)), Paths: paths[:min(len(paths), maxSummarized)],
	}
	if life := Life(e); !life.End.IsZero() {
		s.ExpiresAt, s.WarningAt = timestamppb.New(life.End), timestamppb.New(life.Warning())
	}
	if parent != nil {
		s.Parent = display.Key(parent)
	}
	return s
}

// parentOf returns the service or consumer that a resource belongs to, or nil.
func parentOf(view state.View, r *musterv1.Resource) *musterv1.Resource {
	key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: cmp.Or(r.GetRoute().GetServiceId(), r.GetStreamRoute().GetServiceId())}
	if c := r.GetCredential(); c != nil {
		key = resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: c.GetConsumer()}
	}
	if e, found := view.Get(key); found {
		return e.Resource
	}
	return nil
}

// hostsOf returns the hosts of a route, or else of its service. Both may be nil.
func hostsOf(service *musterv1.Service, route *musterv1.Route) []string {
	if hosts := route.GetHosts(); len(hosts) > 0 {
		return hosts
	}
	return service.GetHosts()
}

// pathsOf returns the URIs of a route below the prefix of its service. Both may be nil.
func pathsOf(service *musterv1.Service, route *musterv1.Route) (paths []string) {
	for _, uri := range route.GetUris() {
		paths = append(paths, strings.TrimRight(service.GetPathPrefix(), "/")+uri)
	}
	return paths
}

// Life returns the validity of the certificate of an ssl that expires first, also if it comes from a secret. It is
// zero for other kinds, and while a name has only a placeholder: the dates of the others would make the ssl look healthy.
func Life(e *state.Entry) (first expiry.Period) {
	ssl := e.Served().GetSsl()
	if ssl == nil {
		return first
	}
	for _, cert := range expiry.Find([]byte(ssl.GetCert() + "\n" + strings.Join(ssl.GetCerts(), "\n"))) {
		if certificate.IsPlaceholder(cert) {
			return expiry.Period{}
		}
		if first.End.IsZero() || cert.NotAfter.Before(first.End) {
			first = expiry.Of(cert)
		}
	}
	return first
}
