package setup

import (
	"errors"
	"maps"
	"os"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/join"
)

func token(servers ...string) string { return join.Token{Servers: servers}.String() }

// routes has a default route, and another one to 10.1.0.1.
func routes(peer string) (string, error) {
	switch peer {
	case "10.1.0.1:7100":
		return "10.1.0.2", nil
	case "nowhere:7100":
		return "", errors.New("no such host")
	}
	return "203.0.113.5", nil
}

func TestComplete_Server(t *testing.T) {
	for name, c := range map[string]struct {
		given settings
		want  string // raft_advertise and servers, or a part of the error
	}{
		"first":             {settings{"bootstrap": "true"}, "203.0.113.5:7100 "},
		"first, by name":    {settings{"bootstrap": "true", "raft_advertise": "a.test"}, "a.test:7100 "},
		"on one address":    {settings{"bootstrap": "true", "raft_addr": "[fd00::1]:7101"}, "[fd00::1]:7101 "},
		"joining":           {settings{"join_token": token("127.0.0.1:7943", "10.1.0.1:7943", "[fd00::2]:7943")}, "10.1.0.2:7100 10.1.0.1:7100,[fd00::2]:7100"},
		"behind a balancer": {settings{"join_token": token("lb:7943"), "servers": "10.1.0.1"}, "10.1.0.2:7100 10.1.0.1"},
		"neither":           {settings{"bootstrap": "false"}, "set either --bootstrap"},
		"both":              {settings{"bootstrap": "true", "join_token": token("a:7943")}, "set either --bootstrap"},
		"half a token":      {settings{"join_token": "mjt-abc"}, "incomplete"},
		"a local token":     {settings{"join_token": token("127.0.0.1:7943")}, "only loopback addresses"},
		"no route":          {settings{"join_token": token("nowhere:7943")}, "find this host's address"},
		"own certificates":  {settings{"bootstrap": "true", "admin_tls_cert_file": "/a.pem"}, "write /etc/muster/server.yaml yourself"},
		"another directory": {settings{"bootstrap": "true", "data_dir": "/srv"}, "mount the disk there"},
	} {
		s, err := roles()[0].complete(c.given, "b", routes)
		if got := s.text("raft_advertise") + " " + s.text("servers"); got != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
		if text := string(roles()[0].finished(s)); strings.Contains(text, "bootstrap") || strings.Contains(text, join.TokenPrefix) {
			t.Errorf("%s: bootstrap or the token stays in the file:\n%s", name, text)
		}
	}
}

func TestPlan(t *testing.T) {
	r := roles()[0]
	first, joined := settings{"bootstrap": "true"}, settings{"join_token": token("a:7943")}
	otherToken := settings{"join_token": join.Token{Secret: [18]byte{1}}.String()}
	for name, c := range map[string]struct {
		old     []byte
		dataIn  string
		s       settings
		outcome string
	}{
		"a new host":                     {nil, "", first, "write"},
		"the data was moved away":        {r.finished(first), "", joined, "write"},
		"a repetition":                   {r.finished(joined), r.dataDir(), joined, "done"},
		"another token":                  {r.finished(joined), r.dataDir(), otherToken, "refuse"},
		"a failed attempt":               {unfinished(joined), r.dataDir(), otherToken, "write"},
		"an interrupted bootstrap":       {unfinished(first), r.dataDir(), first, "write"},
		"joining after a bootstrap":      {unfinished(first), r.dataDir(), joined, "refuse"},
		"a bootstrap after joining":      {r.finished(joined), r.dataDir(), first, "refuse"},
		"a server with another data_dir": {[]byte("data_dir: /srv/muster"), "/srv/muster", first, "refuse"},
	} {
		done, err := r.plan(c.old, c.s, func(dir string) bool { return dir == c.dataIn })
		if (err != nil) != (c.outcome == "refuse") || done != (c.outcome == "done") {
			t.Errorf("%s: got %t, %v; want %s", name, done, err, c.outcome)
		}
	}
}

func TestJoinCommand_RepeatsWhatAllServersShare(t *testing.T) {
	for want, given := range map[string]settings{
		"": {"bootstrap": "true", "server_id": "one", "raft_advertise": "a.test", "admin_addr": "10.0.0.1:7443"},
		` --admin-addr=:443 --at-rest-wrap-command='kms '\''a'\''' --backup-store=s3://b/p`: {
			"bootstrap": "true", "admin_addr": ":443", "backup_store": "s3://b/p", "at_rest_wrap_command": "kms 'a'",
		},
		" --servers 203.0.113.5:7100": {"bootstrap": "true", "xds_advertise": "lb:7943"},
	} {
		all, err := roles()[0].complete(given, "a", routes)
		if got := joinCommand(given, all, "T"); err != nil || got != "muster setup server --join-token T"+want {
			t.Errorf("%v: got %s, %v", given, got, err)
		}
	}
}

func TestRoles_AgreeWithTheExamples(t *testing.T) {
	for _, r := range roles() {
		unit, unitErr := os.ReadFile("../../../../examples/systemd/" + r.unit + ".service")
		text, textErr := os.ReadFile("../../../../examples/systemd/" + r.name + ".yaml")
		var example settings
		if err := errors.Join(unitErr, textErr, yaml.Unmarshal(text, &example)); err != nil {
			t.Fatal(err)
		}
		for _, line := range []string{"muster " + r.name + " --config " + r.file(), "\nUser=" + r.user + "\n", "\nStateDirectory=" + r.unit + "\n"} {
			if !strings.Contains(string(unit), line) {
				t.Errorf("%s.service lacks %q", r.unit, line)
			}
		}
		written, err := r.complete(settings{"join_token": token("a:7943")}, "b", routes)
		for _, own := range []string{r.idKey, "join_token", "servers", "raft_advertise"} {
			delete(example, own)
			delete(written, own)
		}
		if err != nil || !maps.Equal(written, example) {
			t.Errorf("%s.yaml has %v, but setup writes %v (%v)", r.name, example, written, err)
		}
	}
}
