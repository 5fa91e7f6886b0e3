package setup

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/join"
)

// role is a daemon as its unit in examples/systemd runs it.
type role struct {
	name, unit string
	user       string // also the name of the directory in /etc that has its settings
	idKey      string // the setting that defaults to the host name
	defaults   settings
	listed     []string // the flags that --help shows; all of the daemon's work
}

func roles() []role {
	plane := []string{"join-token", "servers", "http-addr", "https-addr", "ops-addr", "label", "registries-file"}
	return []role{
		{"server", "muster", "muster", "server_id", settings{
			"admin_addr": ":7443", "xds_addr": ":" + cmdline.XDSPort, "raft_addr": ":" + cmdline.RaftPort, "ops_addr": "127.0.0.1:7444",
			"first_api_key_file": "/var/lib/muster/first-api-key",
		}, []string{"bootstrap", "join-token", "servers", "raft-advertise", "tls-hosts", "backup-store", "backup-recipient"}},
		{"relay", "muster-relay", "muster", "relay_id", settings{
			"xds_addr": ":" + cmdline.XDSPort, "ops_addr": "127.0.0.1:7445",
		}, []string{"join-token", "servers", "groups", "selector"}},
		{"agent", "muster-agent", "muster-agent", "node_id", settings{
			"envoy": "envoy", "log_dir": "/var/log/muster-agent", "ops_addr": "127.0.0.1:9902",
		}, append([]string{"envoy"}, plane...)},
		{"gateway", "muster-gateway", "muster", "node_id", settings{"ops_addr": "127.0.0.1:7085"}, plane},
	}
}

func (r role) file() string    { return "/etc/" + r.user + "/" + r.name + ".yaml" }
func (r role) dataDir() string { return "/var/lib/" + r.unit }

// settings is the content of a file of settings. A value is a string or a list of strings.
type settings map[string]any

func (s settings) text(key string) string {
	text, _ := s[key].(string)
	return text
}

func (s settings) bootstraps() bool { return s.text("bootstrap") == "true" }

// complete returns the given settings with the defaults for a host. addressTowards returns the host's own
// IP address on the route to a host:port.
func (r role) complete(given settings, hostname string, addressTowards func(string) (string, error)) (settings, error) {
	if _, ok := given["data_dir"]; ok {
		return nil, cmdline.Usagef("the unit %s can write only to %s: mount the disk there instead of setting --data-dir", r.unit, r.dataDir())
	}
	for key := range given {
		if r.name == "server" && (slices.Contains([]string{"insecure", "spiffe_socket", "api_keys_file"}, key) || (strings.HasSuffix(key, "_cert_file") && key != "authority_cert_file")) {
			return nil, cmdline.Usagef("muster setup uses the built-in CA and the first API key: to set %s, write %s yourself", key, r.file())
		}
	}
	s := maps.Clone(r.defaults)
	s["data_dir"], s[r.idKey] = r.dataDir(), hostname
	maps.Copy(s, given)

	if s.bootstraps() == (s.text("join_token") != "") {
		if r.name == "server" {
			return nil, &cmdline.UsageError{Err: errors.New("set either --bootstrap, on the first server, or --join-token"), Try: "muster setup --help"}
		}
		return nil, &cmdline.UsageError{Err: errors.New("--join-token is required"), Try: "muster join-token create --help"}
	}
	peer := "192.0.2.1:9" // reserved for documentation, so the default route leads to it
	if s.text("join_token") != "" {
		token, err := join.ParseToken(s.text("join_token"))
		if err != nil {
			return nil, cmdline.Usagef("--join-token: %s", err)
		}
		if r.name == "server" {
			if peer, err = s.joinServersOf(token); err != nil {
				return nil, err
			}
		}
	}
	if r.name != "server" {
		if servers := s.text("servers"); servers != "" {
			s["servers"] = strings.Join(cmdline.WithPort(strings.Split(servers, ","), cmdline.XDSPort), ",")
		}
		return s, nil
	}
	host, port, err := net.SplitHostPort(s.text("raft_addr"))
	switch {
	case err != nil:
		return nil, cmdline.Usagef("--raft-addr: %s", err)
	case s.text("raft_advertise") != "":
		s["raft_advertise"] = cmdline.WithPort([]string{s.text("raft_advertise")}, port)[0]
		return s, nil
	case host == "" || net.ParseIP(host).IsUnspecified():
		if host, err = addressTowards(peer); err != nil {
			return nil, &cmdline.UsageError{Err: fmt.Errorf("find this host's address: %w", err), Try: "--raft-advertise with a name or address at which the other hosts reach this one"}
		}
	}
	s["raft_advertise"] = net.JoinHostPort(host, port)
	return s, nil
}

// joinServersOf makes the hosts in a token the servers to join, unless servers is set. It returns the first one.
func (s settings) joinServersOf(token join.Token) (first string, err error) {
	if s.text("servers") == "" {
		var hosts []string
		for _, addr := range token.Servers {
			if host, _, _ := net.SplitHostPort(addr); !failover.Loopback(host) {
				hosts = append(hosts, host)
			}
		}
		if len(hosts) == 0 {
			return "", &cmdline.UsageError{Err: errors.New("the join token has only loopback addresses"), Try: "a token from servers whose xds_addr other hosts can reach"}
		}
		s["servers"] = strings.Join(cmdline.WithPort(hosts, cmdline.RaftPort), ",")
	}
	first, _, _ = strings.Cut(s.text("servers"), ",")
	return cmdline.WithPort([]string{first}, cmdline.RaftPort)[0], nil
}

// advertised returns the address at which other hosts reach a server's port, such as admin_addr.
func (s settings) advertised(key string) string {
	host, port, _ := net.SplitHostPort(s.text(key))
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(s.text("raft_advertise"))
	}
	return net.JoinHostPort(host, port)
}

// joinCommand returns the command that sets up a further server like the first, which was given some settings and has all.
func joinCommand(given, all settings, token string) string {
	words := []string{"muster setup server --join-token", token}
	if raft := all.text("raft_advertise"); all.text("xds_advertise") != "" || !strings.HasSuffix(raft, ":"+cmdline.RaftPort) {
		words = append(words, "--servers", raft) // which the token does not tell
	}
	for _, key := range slices.Sorted(maps.Keys(given)) {
		host, _, _ := net.SplitHostPort(given.text(key))
		if slices.Contains([]string{"bootstrap", "server_id", "raft_advertise", "xds_advertise", "tls_hosts"}, key) || (strings.HasSuffix(key, "_addr") && host != "") {
			continue // of the first server only
		}
		words = append(words, "--"+strings.ReplaceAll(key, "_", "-")+"="+cmdline.ShellQuote(given.text(key)))
	}
	return strings.Join(words, " ")
}
