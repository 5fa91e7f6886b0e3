package server

import (
	"crypto/x509"
	"encoding/hex"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/expiry"
	"github.com/musterhq/muster/internal/expiry/expirymetrics"
	"github.com/musterhq/muster/internal/rotation"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
)

// expiryCollectors export when everything that expires does so.
func (s *Server) expiryCollectors() []prometheus.Collector {
	return []prometheus.Collector{
		expirymetrics.Ports(s.portCertificates()),
		expirymetrics.NewCollector("ca", "a CA that a port trusts", []string{"port", "ca"}, func(add expirymetrics.Add) {
			listCAs(add, "xds", s.cfg.XDSTLS.ClientCAFile)
			listCAs(add, "raft", s.cfg.RaftTLS.CAFile)
		}),
		expirymetrics.NewCollector("fleet_certificate", "the first certificate of a group's data planes or relays", []string{"group", "role", "state"},
			func(add expirymetrics.Add) { listHolders(add, s.fleet.Holders()) }),
		expirymetrics.NewCollector("stored_certificate", "the first certificate in an object", []string{"group", "kind", "id"},
			func(add expirymetrics.Add) { s.stored.list(add, s.store.State()) }),
		expirymetrics.NewCollector("api_key", "an API key", []string{"name"},
			func(add expirymetrics.Add) { listAPIKeys(add, s.store.State(), s.cfg.Keys, time.Now()) }),
		expirymetrics.NewCollector("join_token", "the last join token of a group and role", []string{"group", "role"},
			func(add expirymetrics.Add) { listJoinTokens(add, s.store.State(), time.Now()) }),
	}
}

func (s *Server) portCertificates() map[string]func() *x509.Certificate {
	return map[string]func() *x509.Certificate{"admin": s.adminTLS.Certificate, "xds": s.xdsTLS.Certificate, "raft": s.store.Certificate}
}

// listCAs lists the certificates in a port's CA file, with the ids that `muster ca status` shows.
func listCAs(add expirymetrics.Add, port, file string) {
	data, _ := os.ReadFile(file) // the port logs a file that it cannot read
	for _, cert := range expiry.Find(data) {
		add(expiry.Of(cert), port, hex.EncodeToString(rotation.Fingerprint(cert.Raw)[:8]))
	}
}

// listHolders lists the certificates of the fleet, without those of holders that stopped cleanly.
func listHolders(add expirymetrics.Add, holders []fleet.Holder) {
	for _, h := range holders {
		standing := "offline"
		if h.Connected {
			standing = "connected"
		}
		if h.Certificate != nil && !h.Stopped {
			add(expiry.OfDescribed(h.Certificate), h.Group, join.RoleName(h.Role), standing)
		}
	}
}

// listAPIKeys lists the working keys that expire. A rotated key counts by its newest secret.
func listAPIKeys(add expirymetrics.Add, st *state.State, files *auth.Keys, now time.Time) {
	last := lastToExpire[string]{}
	for k := range st.APIKeys() {
		switch {
		case !state.APIKeyWorks(k, now):
		case k.GetExpiresAt() == nil:
			last.add(k.GetName(), expiry.Period{})
		default:
			last.add(k.GetName(), expiry.Period{Start: k.GetCreatedAt().AsTime(), End: k.GetExpiresAt().AsTime()})
		}
	}
	if files != nil {
		for _, k := range files.All() {
			if k.Expires.IsZero() || now.Before(k.Expires) {
				last.add(k.Name, expiry.Period{End: k.Expires})
			}
		}
	}
	for name, p := range last {
		add(p, name)
	}
}

// listJoinTokens lists how long each group and role has a token that works.
func listJoinTokens(add expirymetrics.Add, st *state.State, now time.Time) {
	type use struct {
		group string
		role  musterv1.JoinRole
	}
	last := lastToExpire[use]{}
	for t := range st.JoinTokens() {
		if state.JoinTokenWorks(t, now) {
			last.add(use{t.GetGroup(), t.GetRole()}, expiry.Period{Start: t.GetCreatedAt().AsTime(), End: t.GetExpiresAt().AsTime()})
		}
	}
	for u, p := range last {
		add(p, u.group, join.RoleName(u.role))
	}
}

// lastToExpire keeps, for each key, the period that ends last. One without an end never does.
type lastToExpire[K comparable] map[K]expiry.Period

func (l lastToExpire[K]) add(key K, p expiry.Period) {
	if had, ok := l[key]; !ok || p.End.IsZero() || (!had.End.IsZero() && p.End.After(had.End)) {
		l[key] = p
	}
}
