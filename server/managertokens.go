package server

import (
	"context"
	"sync"

	"github.com/musterhq/muster/server/secrets"
)

// renewManagerTokens keeps this server's tokens for secret managers valid until ctx ends. It logs the first
// of several failures in a row.
func (s *Server) renewManagerTokens(ctx context.Context) {
	var failing sync.Map // by manager
	secrets.New(s.cfg.SecretsFile).RenewTokens(ctx, func(manager string, err error) {
		s.fleet.Dependencies().Report("", "vault-token", manager, err)
		if err == nil {
			failing.Delete(manager)
		} else if _, again := failing.LoadOrStore(manager, err); !again {
			s.cfg.Logger.Warn("the token of a secret manager may expire", "manager", manager, "error", err)
		}
	})
}
