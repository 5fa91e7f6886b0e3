package relay

import (
	"log/slog"
	"maps"
	"testing"
	"time"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

func TestSecretWatch_GuardsAndNewCredentialsWaitForEnvoy(t *testing.T) {
	const (
		guard, logger  = wire.ExtensionSecrets + "opa/route/r", wire.ExtensionSecrets + "http-logger/route/r"
		oldKey, newKey = wire.CredentialSecrets + "hmac/old", wire.CredentialSecrets + "hmac/new"
	)
	applied := map[string]string{}
	cfg := &Config{Logger: slog.New(slog.DiscardHandler), OnSecret: func(name string, secret []byte) error {
		applied[name] = string(secret)
		if secret == nil {
			delete(applied, name)
		}
		return nil
	}}
	w := newSecretWatch(cfg, fleet.New(fleet.Config{Server: "agent", Now: time.Now}))
	revision := func(before *snapshot.Snapshot, secrets map[string]string) *snapshot.Snapshot {
		var all []snapshot.Upsert
		for name, body := range secrets {
			all = append(all, snapshot.Upsert{Key: compile.Key{TypeURL: wire.SecretType, Name: name}, Body: []byte(body)})
		}
		return before.Replace(wire.NewVersion(1, before.Version().Revision+1), all)
	}
	expect := func(when string, want map[string]string) {
		t.Helper()
		if !maps.Equal(applied, want) {
			t.Errorf("%s: got %v, want %v", when, applied, want)
		}
	}
	old, now := map[string]string{guard: "1", logger: "1", oldKey: "1"}, map[string]string{guard: "2", logger: "2", newKey: "2"}
	first := revision(snapshot.Empty("g", 1), old)
	second := revision(first, now)
	envoy, successor := &xds.Stream{ID: 1, Group: "g", Node: "a"}, &xds.Stream{ID: 2, Group: "g", Node: "b"}

	w.update(first)
	expect("at the start", old)
	w.update(second)
	waiting := map[string]string{guard: "1", logger: "2"}
	expect("before an Envoy has connected", waiting)
	for _, s := range []*xds.Stream{envoy, successor} {
		w.Connected(s)
		w.Targeted(s, first)
	}
	expect("while both are behind", waiting)
	w.Targeted(successor, second)
	expect("while one is behind", map[string]string{guard: "2", logger: "2"})
	w.Disconnected(envoy, nil)
	expect("after that one has left", now)
}
