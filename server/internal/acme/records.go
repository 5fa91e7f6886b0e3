package acme

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// storeTimeout bounds a call of the store.
	storeTimeout = 10 * time.Second
	// changesPerCommand bounds a log entry to a few megabytes.
	changesPerCommand = 500
	// maxConflicts is how often a change starts again after a conflict.
	maxConflicts = 5
)

var (
	// errConflict says that a record has changed since it was read.
	errConflict = errors.New("a record was changed at the same time")
	// errObsolete ends an update whose record is gone, or has moved on.
	errObsolete = errors.New("the record is no longer the one that the work began with")
)

// replacement returns the change that stores an edited copy of a record, or a new record.
func replacement(r *musterv1.AcmeRecord) *musterv1.AcmeRecordChange {
	expected := r.GetVersion()
	r.Version = 1 + rand.Uint64N(math.MaxUint64)
	return &musterv1.AcmeRecordChange{Record: r, ExpectedVersion: expected}
}

func deletion(r *musterv1.AcmeRecord) *musterv1.AcmeRecordChange {
	return &musterv1.AcmeRecordChange{Record: &musterv1.AcmeRecord{Issuer: r.GetIssuer(), Name: r.GetName()}, ExpectedVersion: r.GetVersion()}
}

// write commits changes, in several commands if they are many.
func (m *Manager) write(ctx context.Context, changes ...*musterv1.AcmeRecordChange) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	for part := range slices.Chunk(changes, changesPerCommand) {
		result, err := m.cfg.Store.Apply(ctx, &musterv1.Command{
			Author: "muster", Time: timestamppb.New(m.cfg.Now()), Command: &musterv1.Command_ChangeAcme{ChangeAcme: &musterv1.ChangeAcmeCommand{Changes: part}},
		})
		if err != nil {
			return fmt.Errorf("store ACME records: %w", err)
		}
		if result.Err != nil {
			return errors.Join(errConflict, m.cfg.Store.ReadIndex(ctx))
		}
	}
	return nil
}

// update edits a copy of a record and stores it if it differs. It starts again after a conflict, and returns the result.
func (m *Manager) update(ctx context.Context, c claim.Claim, edit func(*musterv1.AcmeRecord) error) (*musterv1.AcmeRecord, error) {
	for attempts := maxConflicts; ; attempts-- {
		stored := m.cfg.Store.State().ACMERecord(c.Issuer, c.Name)
		if stored == nil {
			return nil, errObsolete
		}
		r := proto.CloneOf(stored)
		if err := edit(r); err != nil || proto.Equal(r, stored) {
			return r, err
		}
		if err := m.write(ctx, replacement(r)); !errors.Is(err, errConflict) || attempts == 0 {
			return r, err
		}
	}
}

// recordChanges returns the changes that make the records match the claims. It creates accounts without the CA, gives each permitted
// claim a record while its group has room, and deletes expired records of unclaimed names. expiry is a time that is not too late.
func (v view) recordChanges(groups []*groupState, expiry time.Time) (changes []*musterv1.AcmeRecordChange) {
	edited, claimed := map[claim.Claim]*musterv1.AcmeRecord{}, map[claim.Claim]bool{}
	edit := func(c claim.Claim) *musterv1.AcmeRecord {
		if edited[c] == nil {
			edited[c] = &musterv1.AcmeRecord{Issuer: c.Issuer, Name: c.Name}
			proto.Merge(edited[c], v.record(c))
		}
		return edited[c]
	}
	for _, g := range groups {
		counted := map[string]map[string]bool{} // by issuer
		for _, c := range g.claims {
			claimed[c.Claim] = claimed[c.Claim] || c.enabled
			i, _ := v.issuers.permit(g.ID(), c.Claim)
			if i == nil || !c.stable {
				continue
			}
			if !counts(v.record(c.Claim), g.ID()) {
				if counted[c.Issuer] == nil {
					counted[c.Issuer] = countedNames(v.State, c.Issuer, g.ID())
				}
				if len(counted[c.Issuer]) >= i.maxNames() {
					continue
				}
				r := edit(c.Claim)
				counted[c.Issuer][c.Name], r.Groups, r.Directory = true, append(r.Groups, g.ID()), cmp.Or(r.GetDirectory(), i.URL)
				if v.retriesForGroup(c.Claim) {
					requestAttempt(r, v.now)
				}
			}
			if account := (claim.Claim{Issuer: c.Issuer}); edited[account] == nil && triedDirectory(v.record(account)) != i.URL {
				tryDirectory(edit(account), i.URL)
			}
		}
	}
	for _, r := range edited {
		r.Groups = slices.DeleteFunc(r.Groups, func(id string) bool { _, exists := v.Group(id); return !exists })
		slices.Sort(r.GetGroups())
		changes = append(changes, replacement(r))
	}
	for r := range v.ACMERecords() {
		if r.GetName() != "" && !claimed[claim.Claim{Issuer: r.GetIssuer(), Name: r.GetName()}] && isExpired(r, expiry) {
			changes = append(changes, deletion(r))
		}
	}
	return changes
}

// retriesForGroup reports whether a further group that makes a permitted claim requests an attempt. The CA may reach only that group.
func (v view) retriesForGroup(c claim.Claim) bool {
	r := v.record(c)
	return v.issuers[c.Issuer].DNSCommand == "" && r.GetFailures() > 0 && !isRateLimited(r, v.now)
}

// requestAttempt moves a name's next attempt to the earliest time that the bound on requests allows. An attempt that can begin now
// loses the previous one's error, so that the status awaits its result.
func requestAttempt(r *musterv1.AcmeRecord, now time.Time) {
	at := earliestRequest(r, now)
	if at.After(now) && !isPaused(r, at) { // the attempt comes sooner anyway
		return
	}
	r.RequestedAt, r.NextAttemptAt, r.RateLimited = timestamppb.New(at), timestamppb.New(at), false
	if !at.After(now) {
		r.Error = ""
	}
}

// endAttempts removes all traces of attempts from a record.
func endAttempts(r *musterv1.AcmeRecord) {
	r.OrderUrl, r.OrderKey, r.Attempting, r.Failures, r.NextAttemptAt, r.RateLimited, r.Error = "", "", false, 0, nil, false, ""
}
