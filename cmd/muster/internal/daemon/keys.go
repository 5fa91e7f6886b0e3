package daemon

import (
	"crypto/ed25519"
	"fmt"
	"os"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/manifest"
	"github.com/musterhq/muster/raftstore/atrest"
)

// atRestPassphraseEnv holds the passphrase of a server's key file if no file does.
const atRestPassphraseEnv = "MUSTER_AT_REST_PASSPHRASE"

// ReadPassphrase reads a passphrase from a file or the environment; nil if there is none.
func ReadPassphrase(env cmdline.Env, file, variable string) (*atrest.Keys, error) {
	phrase := env.Getenv(variable)
	if file != "" {
		text, err := os.ReadFile(env.Path(file))
		if err != nil {
			return nil, cmdline.Usagef("read the passphrase: %s", err)
		}
		if phrase = strings.TrimRight(string(text), "\r\n"); phrase == "" {
			return nil, cmdline.Usagef("%s contains no passphrase", file)
		}
	}
	if phrase == "" {
		return nil, nil
	}
	return atrest.Passphrase(phrase, env.PassphraseWork)
}

// atRestWrapper returns what encrypts a server's key file; nil if nothing does.
func atRestWrapper(env cmdline.Env, v settingValues) (atrest.Wrapper, error) {
	c := atrest.Commands{WrapWith: v["at_rest_wrap_command"], UnwrapWith: v["at_rest_unwrap_command"], Dir: env.Dir}
	phrase, err := ReadPassphrase(env, v["at_rest_passphrase_file"], atRestPassphraseEnv)
	switch {
	case err != nil:
		return nil, err
	case c.WrapWith != "" && phrase != nil:
		return nil, cmdline.Usagef("both a passphrase and at_rest_wrap_command are set: use only one")
	case c.WrapWith != "":
		return c, nil
	case phrase != nil:
		return phrase, nil
	}
	return nil, nil
}

func checkAtRestCommands(v settingValues) error {
	if (v["at_rest_wrap_command"] == "") != (v["at_rest_unwrap_command"] == "") {
		return cmdline.Usagef("at_rest_wrap_command and at_rest_unwrap_command must be set together")
	}
	return nil
}

// readManifestKeys reads the public keys of a file; none when no file is named.
func readManifestKeys(env cmdline.Env, file string) ([]ed25519.PublicKey, error) {
	if file == "" {
		return nil, nil
	}
	text, err := os.ReadFile(env.Path(file))
	if err != nil {
		return nil, fmt.Errorf("read the manifest keys: %w", err)
	}
	keys, err := manifest.ParsePublicKeys(text)
	if err != nil {
		return nil, cmdline.Usagef("%s: %s", file, err)
	}
	return keys, nil
}

// cacheKeyEnv holds the key of the cache on disk if no file does.
const cacheKeyEnv = "MUSTER_CACHE_KEY"

// readCacheKey reads the key that encrypts the cache on disk, from a file or the environment; nil if
// there is none.
func readCacheKey(env cmdline.Env, file string) ([]byte, error) {
	return readKey(env, file, cacheKeyEnv, "the cache")
}

// readKey reads a key from a file or the environment; nil if there is none. Errors name what it
// encrypts.
func readKey(env cmdline.Env, file, variable, what string) ([]byte, error) {
	key := env.Getenv(variable)
	if file != "" {
		text, err := os.ReadFile(env.Path(file))
		if err != nil {
			return nil, fmt.Errorf("read the key of %s: %w", what, err)
		}
		key = strings.TrimSpace(string(text))
		if key == "" {
			return nil, cmdline.Usagef("%s is empty", file)
		}
	}
	if key != "" && len(key) < 16 {
		return nil, cmdline.Usagef("the key of %s is shorter than 16 bytes", what)
	}
	return []byte(key), nil
}
