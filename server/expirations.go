package server

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/expiry"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// expirations collects what expires for the doctor, from the sources of the expiry metrics.
type expirations []*musterv1.Expiration

func (e *expirations) add(p expiry.Period, kind, group, name string) {
	if !p.End.IsZero() {
		*e = append(*e, &musterv1.Expiration{Kind: kind, Group: group, Name: name, ExpiresAt: timestamppb.New(p.End), WarningAt: timestamppb.New(p.Warning())})
	}
}

// ownExpirations lists this server's certificates, and the CA that each port trusts the longest.
func (s *Server) ownExpirations() (all expirations) {
	ports := map[expiry.Period]string{} // ports often share a certificate
	for port, current := range s.portCertificates() {
		name, p := "server "+s.cfg.ServerID, expiry.Of(current())
		if _, shared := ports[p]; !shared {
			name += " (" + port + " port)"
		}
		ports[p] = name
	}
	for p, name := range ports {
		all.add(p, "certificate", "", name)
	}
	for _, file := range []string{s.cfg.XDSTLS.ClientCAFile, s.cfg.RaftTLS.CAFile} {
		var last expiry.Period
		var id string
		listCAs(func(p expiry.Period, labels ...string) {
			if p.End.After(last.End) {
				last, id = p, labels[1]
			}
		}, "", file)
		all.add(last, "ca", "", id)
	}
	return all
}

// clusterExpirations lists what every server knows.
func (s *Server) clusterExpirations() (all expirations) {
	st, now := s.store.State(), time.Now()
	for _, h := range s.fleet.Holders() {
		if h.Certificate != nil && !h.Stopped {
			all.add(expiry.OfDescribed(h.Certificate), "fleet_certificate", h.Group, join.RoleName(h.Role)+" "+h.ID)
		}
	}
	s.stored.list(func(p expiry.Period, l ...string) { all.add(p, "stored_certificate", l[0], l[1]+"/"+l[2]) }, st)
	for _, e := range all {
		if g, found := st.Group(e.GetGroup()); found && e.GetKind() == "stored_certificate" {
			e.DisplayName = display.Namer(g.DisplayName).Instead(e.GetName())
			key, _ := resource.ParseKey(e.GetName())
			if stored, found := g.View().Get(key); found {
				e.Object = display.Key(stored.Resource)
			}
		}
	}
	listAPIKeys(func(p expiry.Period, l ...string) { all.add(p, "api_key", "", l[0]) }, st, s.cfg.Keys, now)
	listJoinTokens(func(p expiry.Period, l ...string) { all.add(p, "join_token", l[0], l[1]) }, st, now)
	return all
}
