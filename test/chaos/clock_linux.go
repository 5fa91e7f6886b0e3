package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// clockFaults set a server's clock far ahead for some seconds, as a wrong NTP response does.
func clockFaults() []fault {
	if runtime.GOARCH != "amd64" {
		return nil // see stepClock
	}
	return []fault{
		{row: "24", name: "leader's clock two years ahead", weight: 1, run: func(ctx context.Context, w *world, _ *rand.Rand) error {
			leader, err := w.leader(ctx, healLimit)
			if err != nil {
				return err
			}
			return w.misdate(ctx, leader)
		}},
		{row: "24", name: "follower's clock two years ahead", weight: 1, run: func(ctx context.Context, w *world, random *rand.Rand) error {
			_, followers, err := w.followers(ctx)
			if err != nil {
				return err
			}
			return w.misdate(ctx, pick(random, followers))
		}},
	}
}

const (
	clockStep  = 2 * 365 * 24 * time.Hour
	stepLength = 5 * time.Second
)

// misdate steps a server's clock and back. Nothing that the cluster had before may be gone afterwards.
func (w *world) misdate(ctx context.Context, n *node) error {
	key := fmt.Sprint("before-", w.now().Milliseconds())
	if err := w.createKey(ctx, key); err != nil {
		return err
	}
	// The key's audit record is written a moment later.
	var before []string
	err := until(ctx, healLimit, "row 24: the audit log has the new API key", func() (err error) {
		before, err = w.records(ctx)
		if err == nil && !slices.ContainsFunc(before, func(r string) bool { return strings.HasPrefix(r, "audit") && strings.Contains(r, key) }) {
			err = errors.New("it has not")
		}
		return err
	})
	if err != nil {
		return err
	}
	backups, err := w.awaitBackups(ctx)
	if err != nil {
		return err
	}

	// A deleted backup is soon replaced, so the backups are watched throughout.
	watching, stop := context.WithCancel(ctx)
	var lost error
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for lost == nil && sleep.For(watching, 50*time.Millisecond) {
			lost = w.retains(backups)
		}
	})
	err = w.stepAndBack(ctx, n, key)
	if err == nil {
		// A backup that began during the step may end, and delete another, only after it.
		err = errors.Join(w.awaitNextBackup(ctx), w.keepsRecords(ctx, before))
	}
	stop()
	watcher.Wait()
	return errors.Join(err, lost)
}

// stepAndBack creates a token and an API key during the step and after it, because that makes the cluster drop the
// expired ones.
func (w *world) stepAndBack(ctx context.Context, n *node, key string) error {
	if err := n.stepClock(clockStep); err != nil {
		return err
	}
	stepped, cancel := context.WithTimeout(ctx, stepLength)
	defer cancel()
	// A server with a wrong clock may refuse them.
	var creating sync.WaitGroup
	creating.Go(func() { _, _ = w.tokenAt(stepped, n, musterv1.JoinRole_JOIN_ROLE_RELAY, "") })
	creating.Go(func() { _ = w.createKeyAt(stepped, n, "during-"+key, time.Now().Add(2*clockStep)) })
	<-stepped.Done()
	creating.Wait()
	if err := errors.Join(n.stepClock(0), w.heal(ctx)); err != nil {
		return err
	}
	if _, err := w.token(ctx, musterv1.JoinRole_JOIN_ROLE_RELAY, ""); err != nil {
		return err
	}
	return w.createKey(ctx, "after-"+key)
}

// createKey creates an API key that expires in a day.
func (c *cluster) createKey(ctx context.Context, name string) error {
	return until(ctx, healLimit, "row 24: create an API key", func() error {
		return c.createKeyAt(ctx, c.members()[0], name, time.Now().Add(24*time.Hour))
	})
}

func (c *cluster) createKeyAt(ctx context.Context, n *node, name string, expires time.Time) error {
	conn, err := c.conn(n)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.auth(ctx), probeLimit)
	defer cancel()
	hash := sha256.Sum256([]byte(c.secret + name))
	_, err = musterv1.NewAccessServiceClient(conn).CreateApiKey(ctx, &musterv1.CreateApiKeyRequest{RequestId: name, Key: &musterv1.ApiKey{
		Name: name, Sha256: hash[:], ExpiresAt: timestamppb.New(expires), Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, AllGroups: true},
	}})
	return err
}

// keepsRecords checks that the cluster still has what records returned before.
func (c *cluster) keepsRecords(ctx context.Context, before []string) error {
	var now []string
	if err := until(ctx, healLimit, "row 24: list the records", func() (err error) { now, err = c.records(ctx); return err }); err != nil {
		return err
	}
	gone := map[string]int{}
	for _, r := range before {
		if kind, _, _ := strings.Cut(r, ":"); !slices.Contains(now, r) {
			gone[kind]++
		}
	}
	if len(gone) > 0 {
		return violated("row 24: the clock step deleted records: %v", gone)
	}
	return nil
}

// records names the join tokens, the API keys and the audit records of their creation, each as "KIND: identity".
func (c *cluster) records(ctx context.Context) (records []string, err error) {
	conn, err := c.conn(c.members()[0])
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.auth(ctx), probeLimit)
	defer cancel()
	access := musterv1.NewAccessServiceClient(conn)
	tokens, tokensErr := musterv1.NewJoinTokenServiceClient(conn).ListJoinTokens(ctx, &musterv1.ListJoinTokensRequest{})
	for _, t := range tokens.GetTokens() {
		records = append(records, fmt.Sprintf("join tokens: %x", t.GetSha256()))
	}
	keys, keysErr := access.ListApiKeys(ctx, &musterv1.ListApiKeysRequest{})
	for _, k := range keys.GetKeys() {
		records = append(records, "API keys: "+k.GetName())
	}
	audit, auditErr := access.ListAuditRecords(ctx, &musterv1.ListAuditRecordsRequest{Actions: []string{"create-api-key", "create-join-token"}, Results: []string{"ok"}})
	for _, r := range audit.GetRecords() {
		records = append(records, fmt.Sprintf("audit records: %s %s", r.GetAt().AsTime(), r.GetDetail()))
	}
	return records, errors.Join(tokensErr, keysErr, auditErr)
}

// backupPrefix is how the name of a backup of some time begins. The rest names its series, which a restore changes.
func backupPrefix(at time.Time) string { return "muster-" + at.UTC().Format("20060102T150405Z") }

// backups returns the scheduled backups that are not dated in the future, oldest first.
func (c *cluster) backups() ([]string, error) {
	entries, err := os.ReadDir(c.backupDir())
	future := backupPrefix(time.Now().Add(time.Hour))
	var names []string
	for _, e := range entries {
		if name := e.Name(); strings.HasPrefix(name, "muster-") && strings.HasSuffix(name, ".snap") && name < future {
			names = append(names, name)
		}
	}
	return names, err
}

// sameSeries keeps the backups that are of the series of one.
func sameSeries(names []string, one string) []string {
	series := one[len(backupPrefix(time.Time{})):]
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, series) })
}

// awaitBackups returns the backups of the newest series, when there are so many that the next one displaces one.
func (c *cluster) awaitBackups(ctx context.Context) (names []string, err error) {
	err = until(ctx, healLimit, "row 24: the servers take backups", func() (err error) {
		if names, err = c.backups(); len(names) > 0 {
			names = sameSeries(names, names[len(names)-1])
		}
		if err == nil && len(names) < backupKeep {
			err = fmt.Errorf("there are %d", len(names))
		}
		return err
	})
	return names, err
}

// awaitNextBackup waits for a backup that is taken from now on, with the true date.
func (c *cluster) awaitNextBackup(ctx context.Context) error {
	next := backupPrefix(time.Now().Add(time.Second))
	return until(ctx, healLimit, "row 24: the backups go on", func() error {
		names, err := c.backups()
		if err == nil && (len(names) == 0 || names[len(names)-1] < next) {
			err = fmt.Errorf("there are only %v", names)
		}
		return err
	})
}

// retains checks that no backup was deleted, except for a newer one with the true date.
func (c *cluster) retains(before []string) error {
	now, err := c.backups()
	if now = sameSeries(now, before[0]); err == nil && len(now) < backupKeep {
		return violated("row 24: the clock step deleted a backup: there were %v, and there are %v", before, now)
	}
	return err
}
