package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/test/internal/pebble"
)

const (
	claimsPerCycle = 4
	// acmeLifetime is how long the record of a dropped name stays.
	acmeLifetime = 90 * time.Second
	// maxRecords allows for the account, and for the names of the cycles within one lifetime and two more.
	maxRecords = 1 + claimsPerCycle*(int(acmeLifetime/restTime)+2)
)

// startCA runs Pebble, and returns its manager for the secrets file.
func (s *site) startCA(ctx context.Context) (manager string, err error) {
	if s.ca, err = pebble.Start(ctx, pebble.Config{Programs: s.pebble, Dir: s.dir, Lifetime: acmeLifetime}); err != nil {
		return "", err
	}
	return fmt.Sprintf(`{name: acme/ca, groups: [%s], acme: {url: %q, ca_file: %q, accept_terms: true, names: ["*.test"]}}`, shop, s.ca.URL, s.ca.CAFile), nil
}

// claimNames claims new names, and drops them when both data planes serve their certificates.
func (c *churn) claimNames(ctx context.Context, _ int) error {
	if c.ca == nil {
		return nil
	}
	c.ca.RouteTo(c.agent.http, c.gateway.http)
	var names []string
	for range claimsPerCycle {
		names = append(names, fmt.Sprintf("claimed-%d.test", c.next()))
	}
	f, err := c.file(claimFile, &file{}, "NAMES", strings.Join(names, ", "))
	if err != nil {
		return err
	}
	if _, err := c.commit(ctx, shop, f, nil, ""); err != nil {
		return err
	}
	c.count(claims, len(names))
	for _, p := range c.planes() {
		for _, name := range names {
			if err := p.until(ctx, func() error {
				return get(ctx, request{addr: p.https, host: name, path: "/steady", roots: c.ca.Roots()})
			}); err != nil {
				return err
			}
		}
	}
	_, err = c.commit(ctx, shop, nil, f, "")
	return err
}

// checkClaimsAreGone counts what a backup has of the dropped names. They are too small to show in a server's heap.
func (s *site) checkClaimsAreGone(ctx context.Context) error {
	if s.ca == nil {
		return nil
	}
	backup, err := s.cli.CLI(ctx, "", "backup", "save", "--plaintext", "-")
	if err != nil {
		return err
	}
	st, err := raftstore.ReadSnapshot(strings.NewReader(backup))
	if err != nil {
		return err
	}
	if n := len(slices.Collect(st.ACMERecords())); n > maxRecords {
		return fmt.Errorf("the servers have %d ACME records, but at most %d have not expired", n, maxRecords)
	}
	if n := strings.Count(backup, claim.Prefix); n > 0 {
		return fmt.Errorf("the servers have %d secrets of dropped names", n)
	}
	return nil
}
