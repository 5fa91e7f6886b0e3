package dev

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/server/auth"
)

// apiKey returns the kept API key and its file, made when there is none.
func apiKey(dir string) (key, file string, err error) {
	file = filepath.Join(dir, "api-key")
	data, err := os.ReadFile(file)
	if err == nil {
		if key = strings.TrimSpace(string(data)); key == "" {
			return "", "", fmt.Errorf("%s is empty: remove it to get a new key", file)
		}
		return key, file, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", "", fmt.Errorf("read the API key: %w", err)
	}
	key = auth.GenerateKey()
	if err := atomicfile.Write(file, []byte(key+"\n"), 0o600); err != nil {
		return "", "", fmt.Errorf("save the API key: %w", err)
	}
	return key, file, nil
}

// keyFile writes the file of hashed keys that servers follow: the kept key, and those
// that `muster api-key` added.
func keyFile(dir, secret string) (file string, keys *auth.Keys, err error) {
	file = filepath.Join(dir, "api-keys.json")
	var all []auth.Key
	err = auth.EditKeys(file, func(kept []auth.Key) ([]auth.Key, error) {
		const own = "dev"
		kept = slices.DeleteFunc(kept, func(k auth.Key) bool { return k.Name == own })
		all = append([]auth.Key{auth.NewKey(own, auth.RoleAdmin, secret)}, kept...)
		return all, nil
	})
	return file, auth.NewKeys(all...), err
}
