package server

import (
	"context"
	"time"

	"github.com/musterhq/muster/server/internal/acme"
	"github.com/musterhq/muster/server/secrets"
)

// newACME needs the store and the fleet. Running it needs the admin API too.
func (s *Server) newACME() *acme.Manager {
	return acme.New(acme.Config{
		Store: s.store, Fleet: s.fleet, Issuers: secrets.New(s.cfg.SecretsFile).Issuers, Now: time.Now, ClockLead: s.store.ClockLead, Logger: s.cfg.Logger,
		Leads: func() bool { return s.leads() && s.Ready() == nil },
		Deliver: func(ctx context.Context, group string, certificates map[string]string) error {
			return s.admin.DeliverCertificates(ctx, group, certificates)
		},
	})
}
