package server

import "github.com/musterhq/muster/server/internal/notify"

// newNotifier needs the store, the fleet, the rollouts and the ACME manager.
func (s *Server) newNotifier() *notify.Notifier {
	return notify.New(notify.Config{
		Hosts: s.cfg.RolloutWebhookHosts, Store: s.store, Progress: s.rollouts.progressHere, Refusals: s.fleet.Refusals, Logger: s.cfg.Logger,
		Leads: func() bool { return s.leads() && s.Ready() == nil }, ClockLead: s.store.ClockLead, AcmeNames: s.acme.Status,
		// The address is a secret.
		Report: func(group string, err error) { s.fleet.Dependencies().Report(group, "notifications", "webhook", err) },
	})
}
