package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// KeyPrefix starts every generated key, so that scanners recognise a leaked one.
const KeyPrefix = "mst-"

// FirstKeyName is the name of the admin key that a server creates at its first start.
const FirstKeyName = "admin"

// GenerateKey returns a new key of 192 random bits.
func GenerateKey() string {
	var b [24]byte
	// crypto/rand.Read never fails since Go 1.24.
	_, _ = rand.Read(b[:])
	return KeyPrefix + base64.RawURLEncoding.EncodeToString(b[:])
}

// Key is one API key at rest, in a key file.
type Key struct {
	Name string
	Role Role
	// Grant says for which groups the role is, and what else is allowed; nil means all groups.
	Grant *musterv1.Grant
	// Expires is when the key stops working; zero means never.
	Expires time.Time
	// Hash is the SHA-256 of the key. Keys have 192 random bits, so a slow hash would not
	// make guessing any harder.
	Hash [sha256.Size]byte
}

// NewKey returns the key at rest for a secret.
func NewKey(name string, role Role, secret string) Key {
	return Key{Name: name, Role: role, Hash: sha256.Sum256([]byte(secret))}
}

// Proto returns the key as the API shows it, without the hash.
func (k Key) Proto() *musterv1.ApiKey {
	m := &musterv1.ApiKey{Name: k.Name, Grant: k.identity().grant(), InFiles: true}
	if !k.Expires.IsZero() {
		m.ExpiresAt = timestamppb.New(k.Expires)
	}
	return m
}

func (k Key) identity() Identity {
	if k.Grant != nil {
		return identityOf(k.Name, k.Grant)
	}
	return Identity{Name: KeyAuthor(k.Name), Role: k.Role}
}

// Keys is a set of API keys. Its methods may be called concurrently.
type Keys struct {
	set atomic.Pointer[[]Key]
}

// NewKeys returns a set of the given keys.
func NewKeys(keys ...Key) *Keys {
	k := &Keys{}
	k.Replace(keys)
	return k
}

// Replace replaces the whole set. Calls under way keep their identity.
func (k *Keys) Replace(keys []Key) {
	set := slices.Clone(keys)
	k.set.Store(&set)
}

// Authenticate returns the identity of a secret. It compares with every key in constant
// time, so that its duration reveals nothing about the keys.
func (k *Keys) Authenticate(secret string) (Identity, bool) {
	hash := sha256.Sum256([]byte(secret))
	var id Identity
	found := false
	for _, key := range *k.set.Load() {
		if subtle.ConstantTimeCompare(hash[:], key.Hash[:]) == 1 && (key.Expires.IsZero() || time.Now().Before(key.Expires)) {
			id, found = key.identity(), true
		}
	}
	return id, found
}

// All returns a copy of the set.
func (k *Keys) All() []Key { return slices.Clone(*k.set.Load()) }

// Len returns the number of keys.
func (k *Keys) Len() int { return len(*k.set.Load()) }
