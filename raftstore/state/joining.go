package state

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxJoinTokens bounds the join tokens of the cluster, or with limitsPerGroup those of each group and
// those without one. It is part of the state machine: it must be the same on every server.
const maxJoinTokens = 10_000

// joining is how processes join the cluster.
type joining struct {
	// authority signs their certificates; nil until the cluster has one.
	authority  *musterv1.ClusterAuthority
	tokens     *radix.Tree[*musterv1.JoinToken] // by SHA-256
	revoked    *revoked.List
	readmitted *[]*musterv1.Readmission // immutable; a pointer keeps State comparable
}

// Authority returns the cluster's certificate authority; nil if it has none. It is shared; do not
// modify it.
func (s *State) Authority() *musterv1.ClusterAuthority { return s.joining.authority }

// WithAuthority returns the state with another certificate authority.
func (s *State) WithAuthority(a *musterv1.ClusterAuthority) *State {
	next := *s
	next.joining.authority = a
	return &next
}

// JoinTokens yields all join tokens, in an order of no meaning. They may have expired.
func (s *State) JoinTokens() iter.Seq[*musterv1.JoinToken] {
	return func(yield func(*musterv1.JoinToken) bool) {
		s.joining.tokens.Root().Walk(func(_ []byte, t *musterv1.JoinToken) bool { return !yield(t) })
	}
}

// JoinToken finds a token that still works by the SHA-256 of its secret.
func (s *State) JoinToken(hash [sha256.Size]byte, now time.Time) (*musterv1.JoinToken, bool) {
	t, found := s.joining.tokens.Get(hash[:])
	return t, found && JoinTokenWorks(t, now)
}

// JoinTokenWorks reports whether a token has neither expired nor been used up.
func JoinTokenWorks(t *musterv1.JoinToken, now time.Time) bool {
	return now.Before(t.GetExpiresAt().AsTime()) && (t.Uses == nil || t.GetUses() > 0)
}

func (s *State) changeJoining(c *musterv1.ChangeJoiningCommand, cmd *musterv1.Command) (*State, Result) {
	next := *s
	var err error
	switch change := c.GetChange().(type) {
	case *musterv1.ChangeJoiningCommand_Authority:
		if change.Authority.GetVersion() != 0 {
			return s.replaceAuthority(change.Authority)
		}
		if s.joining.authority != nil {
			err = &ExistsError{Field: "certificate authority", Value: "of the cluster"}
		}
		next.joining.authority = change.Authority
	case *musterv1.ChangeJoiningCommand_CreateToken:
		change.CreateToken.CreatedAt, change.CreateToken.CreatedBy = cmd.GetTime(), cmd.GetAuthor()
		next.joining.tokens, err = s.joining.withToken(change.CreateToken, cmd.GetTime().AsTime(), s.limitsPerGroup())
	case *musterv1.ChangeJoiningCommand_UseToken:
		t, works := s.JoinToken(hashOf(change.UseToken), cmd.GetTime().AsTime())
		if !works {
			return s, Result{Err: &InvalidError{"token", "is unknown, used up or expired"}}
		}
		if t.Uses != nil {
			t = proto.CloneOf(t)
			t.Uses = proto.Uint32(t.GetUses() - 1)
			next.joining.tokens, _, _ = s.joining.tokens.Insert(t.GetSha256(), t)
		}
	case *musterv1.ChangeJoiningCommand_RevokeToken:
		var known bool
		if next.joining.tokens, _, known = s.joining.tokens.Delete(change.RevokeToken); !known {
			err = &InvalidError{"token", "is unknown"}
		}
	default:
		err = &InvalidError{"change", "is missing or unknown"}
	}
	if err != nil {
		return s, Result{Err: err}
	}
	return &next, Result{}
}

// hashOf returns the zero hash, which no token has, for what is none.
func hashOf(b []byte) (hash [sha256.Size]byte) {
	if len(b) == len(hash) {
		copy(hash[:], b)
	}
	return hash
}

// withToken returns the tokens with a new one, and without those that no longer work.
func (j joining) withToken(t *musterv1.JoinToken, now time.Time, perGroup bool) (*radix.Tree[*musterv1.JoinToken], error) {
	if len(t.GetSha256()) != sha256.Size || t.ExpiresAt == nil {
		return nil, &InvalidError{"token", "has no hash or no expiry time"}
	}
	if _, known := j.tokens.Get(t.GetSha256()); known {
		return nil, &ExistsError{Field: "join token", Value: fmt.Sprintf("%x", t.GetSha256()[:4])}
	}
	txn, counted := j.tokens.Txn(), 0
	j.tokens.Root().Walk(func(hash []byte, old *musterv1.JoinToken) bool {
		if !JoinTokenWorks(old, now) {
			txn.Delete(hash)
		} else if !perGroup || old.GetGroup() == t.GetGroup() {
			counted++
		}
		return false
	})
	txn.Insert(t.GetSha256(), t)
	tokens := txn.Commit()
	if counted >= maxJoinTokens {
		return nil, &InvalidError{"token", fmt.Sprintf("there are already %d join tokens: revoke some", maxJoinTokens)}
	}
	return tokens, nil
}

// withoutGroup returns the tokens without those of a deleted group: a new one with the id is another
// group.
func (j joining) withoutGroup(id string) *radix.Tree[*musterv1.JoinToken] {
	txn := j.tokens.Txn()
	j.tokens.Root().Walk(func(hash []byte, t *musterv1.JoinToken) bool {
		if t.GetGroup() == id {
			txn.Delete(hash)
		}
		return false
	})
	return txn.Commit()
}

// records yields what a snapshot keeps.
func (j joining) records() iter.Seq[*musterv1.SnapshotRecord] {
	return func(yield func(*musterv1.SnapshotRecord) bool) {
		if j.authority != nil && !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Authority{Authority: j.authority}}) {
			return
		}
		all := &musterv1.Revocations{Revocations: j.revoked.All()}
		if j.revoked != nil && !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Revocations{Revocations: all}}) {
			return
		}
		for _, r := range j.readmissions() {
			if !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Readmission{Readmission: r}}) {
				return
			}
		}
		j.tokens.Root().Walk(func(_ []byte, t *musterv1.JoinToken) bool {
			return !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_JoinToken{JoinToken: t}})
		})
	}
}

// restored returns what a record adds.
func (j joining) restored(r *musterv1.SnapshotRecord) (joining, error) {
	if a := r.GetAuthority(); a != nil {
		if j.authority != nil && !bytes.Equal(j.authority.GetCertificate(), a.GetCertificate()) {
			return j, errors.New("contains a second certificate authority")
		}
		j.authority = a
		return j, nil
	}
	if all := r.GetRevocations(); all != nil {
		j.revoked = j.revoked.With(all.GetRevocations()...)
		return j, nil
	}
	if one := r.GetReadmission(); one != nil {
		j.readmitted = new(append(j.readmissions(), one))
		return j, nil
	}
	t := r.GetJoinToken()
	if _, known := j.tokens.Get(t.GetSha256()); known || len(t.GetSha256()) != sha256.Size {
		return j, errors.New("has a duplicate or empty join token")
	}
	j.tokens, _, _ = j.tokens.Insert(t.GetSha256(), t)
	return j, nil
}
