package daemon

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func TestSettings_AllReachTheServer(t *testing.T) {
	a := &cmdline.App{Env: cmdline.Env{Stderr: io.Discard, Dir: t.TempDir(), LookupEnv: func(string) (string, bool) { return "", false }}}
	// Each number and duration is another, so that one in the wrong place shows.
	values := settingValues{"server_id": "a", "data_dir": "data", "log_level": "info", "log_format": "text", "shutdown_grace": "17s"}
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	values["backup_recipient"] = identity.Recipient().String()
	for i, s := range ServerSettings() {
		switch {
		case values[s.Key] != "":
		case s.kind == durationSetting:
			values[s.Key] = strings.Repeat("1", 1+i%3) + "s"
		case s.kind == numberSetting:
			values[s.Key] = strings.Repeat("2", 1+i%5)
		case s.kind == boolSetting:
			values[s.Key] = "true"
		case s.Key != "api_keys_file" && s.Key != "manifest_key_file" && s.Key != "at_rest_passphrase_file": // these are read here
			values[s.Key] = "/is/" + s.Key
		}
	}
	cfg, _, err := serverConfig(a, values)
	if err != nil {
		t.Fatal(err)
	}
	for key, got := range map[string]any{
		"promote_after": cfg.Autopilot.Stabilize, "promote_trailing": cfg.Autopilot.MaxTrailing,
		"remove_dead_min_quorum": cfg.Autopilot.MinQuorum, "remove_dead_after": cfg.Autopilot.DeadAfter,
		"heartbeat_timeout": cfg.HeartbeatTimeout, "election_timeout": cfg.ElectionTimeout, "leader_lease": cfg.LeaderLease,
		"snapshot_interval": cfg.SnapshotInterval, "snapshot_threshold": cfg.SnapshotThreshold, "trailing_logs": cfg.TrailingLogs,
		"disk_timeout": cfg.DiskTimeout, "min_free_bytes": cfg.MinFreeBytes, "shutdown_grace": cfg.ShutdownGrace,
		"xds_connections": cfg.XDSLimits.Connections, "xds_connections_per_address": cfg.XDSLimits.ConnectionsPerAddress,
		"xds_streams_per_connection": cfg.XDSLimits.StreamsPerConnection, "xds_first_message": cfg.XDSLimits.FirstMessage,
		"xds_message_size": cfg.XDSLimits.MessageSize, "xds_subscriptions": cfg.XDSLimits.Subscriptions, "xds_types": cfg.XDSLimits.Types,
		"xds_cold_starts": cfg.XDSLimits.ColdStarts, "xds_replacements": cfg.XDSLimits.Replacements,
		"xds_connection_age": cfg.XDSLimits.ConnectionAge, "xds_connection_age_grace": cfg.XDSLimits.ConnectionAgeGrace,
		"xds_keepalive": cfg.XDSLimits.Keepalive, "xds_min_ping": cfg.XDSLimits.MinPing,
		"xds_gate": cfg.XDSTiming.Gate, "xds_linger": cfg.XDSTiming.Linger, "xds_settle": cfg.XDSTiming.Settle,
		"xds_catch_up": cfg.XDSTiming.CatchUp, "xds_ttl": cfg.XDSTiming.TTL, "xds_ack": cfg.XDSTiming.Ack,
		"admin_tls_client_ca_file": cfg.AdminTLS.ClientCAFile, "xds_tls_client_ca_file": cfg.XDSTLS.ClientCAFile, "servers_ca_file": cfg.RaftTLS.CAFile,
		"raft_advertise": cfg.RaftAdvertise, "trust_domain": cfg.TrustDomain, "ops_addr": cfg.OpsAddr, "ops_profiles": cfg.Profiles,
		"backup_store": cfg.Backups.Dir, "backup_interval": cfg.Backups.Interval, "backup_keep": cfg.Backups.Keep,
	} {
		want := values[key]
		if _, ok := got.(time.Duration); ok {
			d, err := time.ParseDuration(want)
			if err != nil {
				t.Fatal(err)
			}
			want = d.String()
		}
		if want == "" || fmt.Sprint(got) != want {
			t.Errorf("%s = %q reached the server as %q", key, want, fmt.Sprint(got))
		}
	}
}

func TestGivenSettings_ReadBackAsTheSameFlags(t *testing.T) {
	a := &cmdline.App{Env: cmdline.Env{Dir: t.TempDir(), LookupEnv: func(string) (string, bool) { return "", false }}}
	cmd, settings := Command(a, "agent")
	err := cmd.ParseFlags(strings.Fields("-g edge --servers a --servers b --label x=1 --servers-ca-file ca.pem --http-addr :80 --sotw -- -l a,b"))
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(GivenSettings(cmd.Flags(), settings))
	want := `{"envoy_args":["-l","a,b"],"group":"edge","http_addr":":80","labels":"x=1","servers":"a,b","servers_ca_file":"ca.pem","sotw":"true"}`
	if err != nil || string(text) != want {
		t.Fatalf("got %s (%v), want %s", text, err, want)
	}
	if err := os.WriteFile(a.Env.Path("agent.yaml"), text, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd, settings = Command(a, "agent")
	values, err := loadIntoFlags(a, cmd, settings, "agent.yaml")
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(values[len(values)-1].items, cmd.Flag("servers").Value, cmd.Flag("http-addr").Value, cmd.Flag("label").Value, cmd.Flag("sotw").Value)
	if want := "[-l a,b] [a,b] :80 x=1 true"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSettings_ServersGetTheRaftPort(t *testing.T) {
	a := &cmdline.App{Env: cmdline.Env{Stderr: io.Discard, Dir: t.TempDir(), LookupEnv: func(string) (string, bool) { return "", false }}}
	cfg, _, err := serverConfig(a, settingValues{"server_id": "a", "data_dir": "d", "log_level": "info", "log_format": "text", "servers": "a,b:1,::1,[::2],[::3]:1"})
	if want := "a:7100 b:1 [::1]:7100 [::2]:7100 [::3]:1"; err != nil || strings.Join(cfg.Join, " ") != want {
		t.Errorf("got %v (%v), want %s", cfg.Join, err, want)
	}
}

func TestServerConfig_ExitsUnlessTheEnvironmentHandlesFatalErrors(t *testing.T) {
	a := &cmdline.App{Env: cmdline.Env{Stderr: io.Discard, Dir: t.TempDir(), LookupEnv: func(string) (string, bool) { return "", false }}}
	values := settingValues{"server_id": "a", "data_dir": "d", "log_level": "info", "log_format": "text"}
	if cfg, _, err := serverConfig(a, values); err != nil || cfg.Fatal != nil {
		t.Errorf("the default of Fatal is replaced, or the configuration is refused: %v", err)
	}

	var got error
	a.Env.ServerFatal = func(err error) { got = err }
	cfg, _, err := serverConfig(a, values)
	if err != nil || cfg.Fatal == nil {
		t.Fatalf("the server has no Fatal: %v", err)
	}
	cfg.Fatal(io.ErrShortWrite)
	if !errors.Is(got, io.ErrShortWrite) {
		t.Errorf("the environment got %v, want %v", got, io.ErrShortWrite)
	}
}
