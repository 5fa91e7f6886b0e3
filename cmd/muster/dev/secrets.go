package dev

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/musterhq/muster/internal/atomicfile"
)

// ErrTwoSecretSources is the error for a Config with both SecretsFile and SecretVariables.
var ErrTwoSecretSources = errors.New(`give either a secrets file or variables; the file can list variables as {name: env, groups: ["*"], variables: [NAME]}`)

// secretsFile returns the servers' file of secret managers, or "" if they have none. It writes the one for SecretVariables,
// which has the variables' names and not their values.
func secretsFile(cfg Config) (string, error) {
	if len(cfg.SecretVariables) == 0 {
		return cfg.SecretsFile, nil
	}
	if cfg.SecretsFile != "" {
		return "", ErrTwoSecretSources
	}
	manager := map[string]any{"name": "env", "groups": []string{"*"}, "variables": cfg.SecretVariables}
	text, err := json.Marshal(map[string]any{"managers": []any{manager}})
	if err != nil {
		return "", err
	}
	file := filepath.Join(cfg.DataDir, "secret-variables.json")
	if err := atomicfile.Write(file, text, 0o600); err != nil {
		return "", fmt.Errorf("save the names of the secret variables: %w", err)
	}
	return file, nil
}
