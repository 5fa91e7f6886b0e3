package state

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// MaxAPIKeys bounds the API keys. It is part of the state machine: it must be the same on every
// server.
const MaxAPIKeys = 10_000

// APIKey finds a key by its SHA-256. It may be revoked or expired. The key is shared; do not
// modify it.
func (s *State) APIKey(hash [sha256.Size]byte) (*musterv1.ApiKey, bool) {
	return s.apiKeys.Get(hash[:])
}

// APIKeys yields all keys, revoked ones included, in an order of no meaning.
func (s *State) APIKeys() iter.Seq[*musterv1.ApiKey] {
	return func(yield func(*musterv1.ApiKey) bool) {
		s.apiKeys.Root().Walk(func(_ []byte, k *musterv1.ApiKey) bool { return !yield(k) })
	}
}

// APIKeyWorks reports whether a key is neither revoked nor expired.
func APIKeyWorks(k *musterv1.ApiKey, now time.Time) bool {
	return !k.GetRevoked() && (k.ExpiresAt == nil || now.Before(k.GetExpiresAt().AsTime()))
}

// keysTxn changes the API keys.
type keysTxn struct {
	*radix.Txn[*musterv1.ApiKey]
	before *State
	now    time.Time
}

func (s *State) changeAPIKeys(c *musterv1.ChangeApiKeysCommand, cmd *musterv1.Command) (*State, Result) {
	tx := keysTxn{s.apiKeys.Txn(), s, cmd.GetTime().AsTime()}
	var err error
	switch change := c.GetChange().(type) {
	case *musterv1.ChangeApiKeysCommand_Create:
		change.Create.CreatedAt, change.Create.CreatedBy = cmd.GetTime(), cmd.GetAuthor()
		err = tx.create(change.Create)
	case *musterv1.ChangeApiKeysCommand_Revoke:
		err = tx.revoke(change.Revoke)
	case *musterv1.ChangeApiKeysCommand_Rotate:
		err = tx.rotate(change.Rotate, cmd)
	case *musterv1.ChangeApiKeysCommand_Used:
		tx.used(change.Used)
	default:
		err = &InvalidError{"change", "is missing or unknown"}
	}
	if err != nil {
		return s, Result{Err: err}
	}
	next := *s
	next.apiKeys = tx.Commit()
	return &next, Result{}
}

// named returns the keys of a name that are not revoked.
func (t keysTxn) named(name string) (keys []*musterv1.ApiKey) {
	for k := range t.before.APIKeys() {
		if k.GetName() == name && !k.GetRevoked() {
			keys = append(keys, k)
		}
	}
	return keys
}

func (t keysTxn) create(k *musterv1.ApiKey) error {
	for _, other := range t.named(k.GetName()) {
		if APIKeyWorks(other, t.now) {
			return &ExistsError{Field: fieldAPIKey, Value: k.GetName()}
		}
	}
	return t.add(k)
}

func (t keysTxn) add(k *musterv1.ApiKey) error {
	if len(k.GetSha256()) != sha256.Size {
		return &InvalidError{"sha256", "is not 32 bytes"}
	}
	if old, found := t.Get(k.GetSha256()); found {
		return &ExistsError{Field: fieldAPIKey, Value: old.GetName()}
	}
	left := t.before.apiKeys.Len()
	for old := range t.before.APIKeys() {
		// A copy in a file would work again if the state forgot that it expired.
		if !old.GetInFiles() && !APIKeyWorks(old, t.now) {
			t.Delete(old.GetSha256())
			left--
		}
	}
	if left >= MaxAPIKeys {
		return &InvalidError{"name", fmt.Sprintf("there are already %d API keys: revoke some", left)}
	}
	t.Insert(k.GetSha256(), k)
	return nil
}

func (t keysTxn) revoke(c *musterv1.RevokeApiKeysCommand) error {
	keys := t.named(c.GetName())
	for _, hash := range c.GetInFiles() {
		if _, known := t.Get(hash); !known && len(hash) == sha256.Size {
			keys = append(keys, &musterv1.ApiKey{Name: c.GetName(), Sha256: hash, InFiles: true})
		}
	}
	if len(keys) == 0 {
		return &NotFoundError{APIKey: c.GetName()}
	}
	for _, k := range keys {
		if !k.GetInFiles() {
			t.Delete(k.GetSha256())
			continue
		}
		t.Insert(k.GetSha256(), revokedInFiles(k))
	}
	return nil
}

// revokedInFiles returns the record that makes servers refuse the copies of a key in their files.
func revokedInFiles(k *musterv1.ApiKey) *musterv1.ApiKey {
	return &musterv1.ApiKey{Name: k.GetName(), Sha256: k.GetSha256(), InFiles: true, Revoked: true}
}

func (t keysTxn) rotate(c *musterv1.RotateApiKeyCommand, cmd *musterv1.Command) error {
	var newest *musterv1.ApiKey
	for _, k := range t.named(c.GetName()) {
		if !APIKeyWorks(k, t.now) {
			continue
		}
		if newest == nil || k.GetCreatedAt().AsTime().After(newest.GetCreatedAt().AsTime()) {
			newest = k
		}
		if end := c.GetOldExpiresAt(); k.ExpiresAt == nil || end.AsTime().Before(k.GetExpiresAt().AsTime()) {
			ending := proto.CloneOf(k)
			ending.ExpiresAt = end
			t.Insert(k.GetSha256(), ending)
		}
	}
	if newest == nil {
		return &NotFoundError{APIKey: c.GetName()}
	}
	return t.add(&musterv1.ApiKey{
		Name: c.GetName(), Grant: newest.GetGrant(), Sha256: c.GetSha256(),
		CreatedAt: cmd.GetTime(), CreatedBy: cmd.GetAuthor(), ExpiresAt: c.GetNewExpiresAt(),
	})
}

func (t keysTxn) used(c *musterv1.ApiKeysUsedCommand) {
	for _, hash := range c.GetSha256() {
		if k, found := t.Get(hash); found && !k.GetRevoked() && k.GetUsedAt().AsTime().Before(c.GetAt().AsTime()) {
			k = proto.CloneOf(k)
			k.UsedAt = &timestamppb.Timestamp{Seconds: c.GetAt().GetSeconds()}
			t.Insert(hash, k)
		}
	}
}
