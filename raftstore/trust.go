package raftstore

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/rotation"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// LoggedAuthority returns the built-in CA as of the end of this server's log, committed or not; nil if
// there is none. It needs no quorum, which servers with expired certificates cannot form. Call it
// before Run.
func (s *Store) LoggedAuthority() (*musterv1.ClusterAuthority, error) {
	st := state.New().WithAuthority(s.State().Authority())
	last, err := s.log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("read the log: %w", err)
	}
	for i := max(s.newestSnapshot().Index, s.State().Index()) + 1; i <= last; i++ {
		var entry raft.Log
		if err := s.log.GetLog(i, &entry); err != nil {
			return nil, fmt.Errorf("read log entry %d: %w", i, err)
		}
		if entry.Type == raft.LogCommand {
			st = applyAuthority(st, entry.Data)
		}
	}
	return st.Authority(), nil
}

// applyAuthority applies only the commands of an entry that change the CA. It skips what it cannot
// decode, which the state machine reports.
func applyAuthority(st *state.State, data []byte) *state.State {
	entries, _ := splitBatch(data)
	for _, e := range entries {
		if len(e) < headerSize || isCommit(entryType(e)) {
			continue // not worth decoding
		}
		if cmd, err := decodeCommand(e); err == nil && cmd.GetChangeJoining().GetAuthority() != nil {
			st, _ = st.Take(cmd)
		}
	}
	return st
}

// withTrust returns a backup with the CAs, API keys, join tokens and revocations that it has when it is
// restored over current.
func (s *Store) withTrust(backup, current *state.State) (*state.State, error) {
	now := time.Now()
	ca, err := rotation.Restore(current.Authority(), backup.Authority(), len(s.servers()) == 1, now)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return backup.WithTrustOf(current, ca, now), nil
}

// addedRevocations returns the revocations that a restore itself makes.
func addedRevocations(backup, current, restored *state.State) []*musterv1.Revocation {
	return slices.DeleteFunc(slices.Clone(restored.Revoked().All()), func(r *musterv1.Revocation) bool {
		return r.Since == nil || slices.Contains(current.Revoked().All(), r) || slices.Contains(backup.Revoked().All(), r)
	})
}

// trustWarnings tells the operator how restored, which replaces current, differs from the backup, and
// what the cluster cannot know.
func trustWarnings(backup, current, restored *state.State, now time.Time) (warnings []string) {
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	switch ca := restored.Authority(); {
	case bytes.Equal(ca.GetCertificate(), current.Authority().GetCertificate()):
	case current.Authority() == nil:
		warn("The backup has a built-in CA, which servers with certificate files do not use. Data planes with certificates of that CA cannot connect to such servers.")
	case rotation.Satisfies(ca, rotation.Fingerprint(current.Authority().GetCertificate())):
		warn("The backup's CA now signs all certificates, and this cluster's own CA stays trusted. CA files of the backup's cluster work again. " +
			"CLI users who have only this cluster's CA need tls/ca.pem from a server before you run muster ca retire.")
	default:
		warn("The backup's CA replaces this cluster's, whose certificates and join tokens no longer work. CA files of the backup's cluster work again. " +
			"CLI users who have only this cluster's CA need tls/ca.pem from the server.")
	}
	for _, r := range addedRevocations(backup, current, restored) {
		warn("The id of the backup's group %s was given to another group. Certificates for its join tokens created since %s are revoked. "+
			"Check who has access to it through key files, selectors and single sign-on.", r.GetGroup(), r.GetSince().AsTime().Format(time.RFC3339))
	}
	var reduced []string
	for k := range current.APIKeys() {
		kept, found := restored.APIKey([32]byte(k.GetSha256()))
		if state.APIKeyWorks(k, now) && (!found || !state.APIKeyWorks(kept, now) || len(kept.GetGrant().GetGroups()) < len(k.GetGrant().GetGroups())) {
			reduced = append(reduced, k.GetName())
		}
	}
	slices.Sort(reduced)
	if len(reduced) > 0 {
		warn("API keys lost access because they were revoked before the backup, or were for another group with the id of a restored one: %s.", strings.Join(slices.Compact(reduced), ", "))
	}
	if !current.SharesHistory(backup) {
		warn("This cluster does not have the backup's history, so it cannot know what happened after the backup. " +
			"API keys, join tokens and certificates that were revoked or used up since then work again: revoke them again. " +
			"If the CA was rotated since then, sites need new join tokens.")
		warn("If the epoch was raised after the backup, by a restore or a recovery, data planes are ahead: check muster dp status, and restore again with --min-epoch.")
		return warnings
	}
	var keys []string
	for k := range backup.APIKeys() {
		if kept, found := restored.APIKey([32]byte(k.GetSha256())); state.APIKeyWorks(k, now) && (!found || !state.APIKeyWorks(kept, now)) {
			keys = append(keys, k.GetName())
		}
	}
	tokens := 0
	for t := range backup.JoinTokens() {
		if _, works := restored.JoinToken([32]byte(t.GetSha256()), now); !works && state.JoinTokenWorks(t, now) {
			tokens++
		}
	}
	slices.Sort(keys)
	if len(keys) > 0 {
		warn("API keys that were revoked or replaced after the backup stay invalid: %s. Newer keys with the same names are not affected.", strings.Join(slices.Compact(keys), ", "))
	}
	if tokens > 0 {
		warn("Join tokens of the backup that this cluster no longer accepts were not restored: %d.", tokens)
	}
	return warnings
}
