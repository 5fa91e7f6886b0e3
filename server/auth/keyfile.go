package auth

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/musterhq/muster/internal/atomicfile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxKeyName bounds the name of a key, in bytes: it is kept with each revision.
const maxKeyName = 128

// ErrKeyFileMode is returned for a key file that others than its owner may read or write.
var ErrKeyFileMode = errors.New("the key file is accessible to others; use mode 0600")

type fileKey struct {
	Name   string `json:"name"`
	Role   string `json:"role"`
	SHA256 string `json:"sha256"`
	// The first versions refuse files with these. Without groups and labels, the role is for all
	// groups.
	Groups  []string          `json:"groups,omitempty"` // ids
	Labels  map[string]string `json:"labels,omitempty"`
	Allow   []string          `json:"allow,omitempty"` // rules, such as write:route
	Owners  []string          `json:"owners,omitempty"`
	Expires *time.Time        `json:"expires_at,omitempty"`
}

// ReadKeys reads a key file: a JSON array of objects with name, role and sha256, and where
// needed groups (ids), labels, allow, owners and expires_at.
func ReadKeys(path string) ([]Key, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read API keys: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("read API keys: %w", err)
	}
	if info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("read API keys: %s has mode %04o: %w", path, info.Mode().Perm(), ErrKeyFileMode)
	}
	dec := json.NewDecoder(f)
	dec.DisallowUnknownFields()
	var raw []fileKey
	if err := dec.Decode(&raw); err != nil {
		return nil, fmt.Errorf("read API keys: %s: %w", path, err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read API keys: %s: unexpected data after the list", path)
	}
	keys := make([]Key, 0, len(raw))
	for i, r := range raw {
		key, err := r.key()
		if err == nil {
			if j := slices.IndexFunc(keys, func(k Key) bool { return k.Hash == key.Hash }); j >= 0 {
				err = fmt.Errorf("it is the same key as key %d, %q", j, keys[j].Name)
			}
		}
		if err != nil {
			return nil, fmt.Errorf("read API keys: %s: key %d: %w", path, i, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// CheckKeyName returns an error for a name that no key may have.
func CheckKeyName(name string) error {
	if strings.TrimSpace(name) == "" {
		return errors.New("name is missing")
	}
	if len(name) > maxKeyName || strings.ContainsFunc(name, unicode.IsControl) {
		return fmt.Errorf("name is longer than %d bytes or contains a control character", maxKeyName)
	}
	return nil
}

func (r fileKey) key() (Key, error) {
	if err := CheckKeyName(r.Name); err != nil {
		return Key{}, err
	}
	role, err := ParseRole(r.Role)
	if err != nil {
		return Key{}, err
	}
	hash, err := hex.DecodeString(r.SHA256)
	if err != nil || len(hash) != sha256.Size {
		return Key{}, errors.New("sha256 is not 64 hexadecimal digits")
	}
	key := Key{Name: r.Name, Role: role, Hash: [sha256.Size]byte(hash)}
	if r.Expires != nil {
		key.Expires = *r.Expires
	}
	if len(r.Groups)+len(r.Labels)+len(r.Allow)+len(r.Owners) == 0 {
		return key, nil
	}
	key.Grant = &musterv1.Grant{Role: musterv1.Role(role), Groups: r.Groups, Labels: r.Labels, Owners: r.Owners, AllGroups: len(r.Groups)+len(r.Labels) == 0}
	for _, rule := range r.Allow {
		parsed, err := ParseRule(rule)
		if err != nil {
			return Key{}, err
		}
		key.Grant.Rules = append(key.Grant.Rules, parsed)
	}
	return key, CheckGrant(key.Grant)
}

// WriteKeys replaces a key file atomically, with mode 0600.
func WriteKeys(path string, keys []Key) error {
	raw := make([]fileKey, 0, len(keys))
	for _, k := range keys {
		f := fileKey{Name: k.Name, Role: k.Role.String(), SHA256: hex.EncodeToString(k.Hash[:]), Groups: k.Grant.GetGroups(), Labels: k.Grant.GetLabels(), Owners: k.Grant.GetOwners()}
		for _, r := range k.Grant.GetRules() {
			f.Allow = append(f.Allow, r.GetVerb()+":"+r.GetKind())
		}
		if !k.Expires.IsZero() {
			f.Expires = &k.Expires
		}
		raw = append(raw, f)
	}
	data, err := json.MarshalIndent(raw, "", "  ")
	if err != nil {
		return fmt.Errorf("write API keys: %w", err)
	}
	err = atomicfile.WriteFunc(path, 0o600, func(f *os.File) error {
		// If root edits the file, the server's own user must still be able to read it.
		if err := giveTo(f, ownerOf(path)); err != nil {
			return err
		}
		_, err := f.Write(append(data, '\n'))
		return err
	})
	if err != nil {
		return fmt.Errorf("write API keys: %w", err)
	}
	return nil
}

// EditKeys changes a key file, or creates it. A lock serialises edits of several processes.
func EditKeys(path string, edit func([]Key) ([]Key, error)) error {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("write API keys: %w", err)
	}
	defer dir.Close()
	if err := lock(dir); err != nil {
		return fmt.Errorf("write API keys: lock %s: %w", dir.Name(), err)
	}
	keys, err := ReadKeys(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if keys, err = edit(keys); err != nil {
		return err
	}
	return WriteKeys(path, keys)
}

// Follow checks a key file for changes, every interval until ctx ends. A file that cannot be
// read, or holds no key, is logged, and the last good keys stay valid.
func (k *Keys) Follow(ctx context.Context, path string, interval time.Duration, logger *slog.Logger) error {
	var last fileStamp // zero, so that the first check reads the file
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		if now := stampOf(path); now != last {
			k.reread(path, logger)
			last = now
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

func (k *Keys) reread(path string, logger *slog.Logger) {
	list, err := ReadKeys(path)
	if err == nil && len(list) == 0 {
		err = errors.New("it contains no key")
	}
	if err != nil {
		logger.Error("API key file changed but cannot be used, keeping the last good keys", "file", path, "error", err)
		return
	}
	k.Replace(list)
	logger.Info("API keys loaded", "file", path, "keys", len(list))
}
