package secrets

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"
)

const (
	// tokenCheckInterval is how often the files are read, to notice a new token.
	tokenCheckInterval = time.Second
	// maxRenewalInterval applies to tokens that last long or cannot be renewed.
	maxRenewalInterval = time.Minute
	// renewalRetry is the time after a failed renewal.
	renewalRetry = 5 * time.Second
)

// lease identifies a token. Managers may share one.
type lease struct{ url, namespace, token string }

// RenewTokens renews the tokens of Vault managers after a third of their TTL, until ctx ends. Every
// server must call it, since each may have its own token and may become the leader. report gets the
// outcome of each renewal, possibly concurrently.
func (m Managers) RenewTokens(ctx context.Context, report func(manager string, err error)) {
	if m.File == "" {
		return
	}
	tick := time.NewTicker(tokenCheckInterval)
	defer tick.Stop()
	for due := m.renewDue(ctx, nil, time.Now(), report); ; {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			due = m.renewDue(ctx, due, now, report)
		}
	}
}

// renewDue renews the tokens that are new or due, and returns when each is due next.
func (m Managers) renewDue(ctx context.Context, due map[lease]*time.Time, now time.Time, report func(string, error)) map[lease]*time.Time {
	managers, _ := readFile(m.File, m.names) // lookups report this error, and that of a token file
	next := map[lease]*time.Time{}
	var renewals sync.WaitGroup
	defer renewals.Wait()
	for _, manager := range managers {
		v := manager.Vault
		if v == nil {
			continue
		}
		token, err := v.readToken()
		l := lease{v.URL, v.Namespace, token}
		if err != nil || next[l] != nil {
			continue
		}
		next[l] = due[l]
		if due[l] != nil && now.Before(*due[l]) {
			continue
		}
		at := new(time.Time)
		next[l] = at
		renewals.Go(func() {
			wait, err := v.renew(ctx)
			*at = now.Add(wait)
			if ctx.Err() == nil {
				report(manager.Name, err)
			}
		})
	}
	return next
}

// renew renews the token, and returns how long to wait until the next renewal.
func (v *vault) renew(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, vaultTimeout)
	defer cancel()
	client, err := v.connect()
	if err != nil {
		return renewalRetry, err
	}
	defer client.http.CloseIdleConnections()
	var resp struct {
		Auth struct {
			TTL int32 `json:"lease_duration"`
		}
	}
	err = client.call(ctx, http.MethodPost, "auth/token/renew-self", &resp)
	if errors.Is(err, errBadRequest) || errors.Is(err, errForbidden) {
		// The token is not renewable, or not by itself. That is no failure while it works.
		_, err = client.engine(ctx)
	}
	switch {
	case err != nil:
		return renewalRetry, fmt.Errorf("cannot renew the token: %w", err)
	case resp.Auth.TTL <= 0:
		return maxRenewalInterval, nil
	}
	return min(time.Duration(resp.Auth.TTL)*time.Second/3, maxRenewalInterval), nil
}
