package state

import (
	"errors"
	"fmt"
	"iter"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The records of ACME issuers belong to the cluster, so that groups share a certificate and it outlasts their claims.

// errRecordChanged refuses a change of a record that has another version than the expected one.
var errRecordChanged = errors.New("the ACME record has changed")

func acmeKey(issuer, name string) []byte { return []byte(issuer + "/" + name) }

// ACMERecord returns the record of a name, or for an empty name that of the issuer's account; nil if there is none. It has
// private keys, and is shared: do not modify it.
func (s *State) ACMERecord(issuer, name string) *musterv1.AcmeRecord {
	r, _ := s.acme.Get(acmeKey(issuer, name))
	return r
}

// ACMERecords yields all records, grouped by issuer and then ordered by name.
func (s *State) ACMERecords() iter.Seq[*musterv1.AcmeRecord] {
	return func(yield func(*musterv1.AcmeRecord) bool) {
		s.acme.Root().Walk(func(_ []byte, r *musterv1.AcmeRecord) bool { return !yield(r) })
	}
}

// HasClaims reports whether an ssl of the view has acme.
func (v View) HasClaims() bool {
	for range v.references(claim.Prefix) {
		return true
	}
	return false
}

func (s *State) changeACME(cmd *musterv1.ChangeAcmeCommand) (*State, Result) {
	records := s.acme.Txn()
	for _, c := range cmd.GetChanges() {
		r := c.GetRecord()
		key := acmeKey(r.GetIssuer(), r.GetName())
		switch current, _ := records.Get(key); {
		case r.GetIssuer() == "":
			return s, Result{Err: &InvalidError{"record.issuer", "is required"}}
		case current.GetVersion() != c.GetExpectedVersion():
			return s, Result{Err: errRecordChanged}
		case r.GetVersion() == 0:
			records.Delete(key)
		default:
			records.Insert(key, r)
		}
	}
	next := *s
	next.acme = records.Commit()
	return &next, Result{}
}

func (b *builder) acmeRecord(r *musterv1.AcmeRecord) error {
	if err := b.endGroup(); err != nil {
		return err
	}
	b.tail = true
	if r.GetIssuer() == "" || r.GetVersion() == 0 || b.state.ACMERecord(r.GetIssuer(), r.GetName()) != nil {
		return fmt.Errorf("has a duplicate or empty record of ACME issuer %q", r.GetIssuer())
	}
	b.state.acme, _, _ = b.state.acme.Insert(acmeKey(r.GetIssuer(), r.GetName()), r)
	return nil
}

// withACMEOf returns the backup s with the records of current in place of its own, so that a restore orders nothing again. Its groups
// get the newer certificates at once, because theirs may have expired. The result is only fit for a snapshot.
func (s *State) withACMEOf(current *State) *State {
	records := s.acme.Txn()
	for r := range current.ACMERecords() {
		records.Insert(acmeKey(r.GetIssuer(), r.GetName()), r)
	}
	next := new(*s)
	next.acme = records.Commit()
	for g := range s.Groups() {
		if !g.view.HasClaims() && !g.Stable().view.HasClaims() {
			continue
		}
		updated := *g
		updated.view = next.withCertificates(current, g.ID(), g.view)
		if g.staging != nil {
			updated.staging = &staging{g.staging.info, g.staging.staged, next.withCertificates(current, g.ID(), g.staging.stable)}
		}
		next = next.withGroup(&updated)
	}
	return next
}

// withCertificates returns a group's view with the secrets that the same group has in current, for the claims of both. The leader
// delivers the others, because only it knows whether the group may still have them.
func (s *State) withCertificates(current *State, group string, v View) View {
	if !s.sameGroup(current, group) {
		return v
	}
	now, _ := current.groups.Get([]byte(group))
	edit, secrets := v.txn(), map[string]string{}
	for ref := range v.references(claim.Prefix) {
		for _, side := range []View{now.view, now.Stable().view} {
			if secret, known := side.Secret(ref); known {
				secrets[ref] = secret
			}
		}
	}
	for _, e := range edit.learn(secrets) {
		edit.set(edit.withSecrets(new(*e)))
	}
	return edit.commit()
}
