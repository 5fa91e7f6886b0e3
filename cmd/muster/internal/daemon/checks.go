package daemon

import (
	"cmp"
	"context"
	"net"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/server/auth"
)

// settingsLoader resolves a daemon's settings, and refuses values that are invalid or contradict each other. The daemon and
// `config print --resolved` both call it, each with its own command. It reads only the file of settings, and accepts
// missing ones, so that a file can be checked away from its host. It returns the values even with an error.
type settingsLoader func(cmd *cobra.Command) ([]resolved, error)

// checkedLoader returns the loader of a server or relay. file is the value of --config.
func checkedLoader(a *cmdline.App, settings []Setting, file *string, check func(*cmdline.App, settingValues) error) settingsLoader {
	return func(cmd *cobra.Command) ([]resolved, error) {
		values, err := resolve(a.Env, cmd, settings, *file)
		if err != nil {
			return values, err
		}
		return values, check(a, valuesOf(values))
	}
}

func checkServer(a *cmdline.App, v settingValues) error {
	cfg := serverValues(a.Env, v)
	var backupErr error
	cfg.Backups, backupErr = backupValues(a, v)
	if err := cmp.Or(checkProcess(v, "admin_addr", "xds_addr", "raft_addr"), checkAtRestCommands(v), backupErr); err != nil {
		return err
	}
	// A name is checked when the server has resolved it.
	if host, _, err := net.SplitHostPort(v["ops_addr"]); err == nil && (host == "" || net.ParseIP(host) != nil) {
		if auth.CheckListen(&net.TCPAddr{IP: net.ParseIP(host)}, false) != nil {
			return cmdline.Usagef("ops_addr %s: %w", v["ops_addr"], auth.ErrPlaintext)
		}
	}
	cfg.Backups.Dir = v["backup_store"] // also for a bucket, which is not opened here
	if err := cfg.CheckValues(); err != nil {
		return withoutTokens("%s", err)
	}
	return nil
}

func checkRelay(a *cmdline.App, v settingValues) error {
	_, selectorErr := cmdline.ParseSelector(v.list("selector"))
	return cmp.Or(checkProcess(v, "xds_addr"), checkNodeID(v["relay_id"]), selectorErr, storeFlagsOf(v).check(a, "fallback store", v.bool("insecure") || a.Insecure))
}

// check validates the settings that agents and gateways share.
func (f *planeFlags) check(a *cmdline.App, v settingValues) error {
	return cmp.Or(checkProcess(v), checkNodeID(f.nodeID), f.store.check(a, "fallback store", a.Insecure))
}

// checkProcess validates the settings that every daemon has, and those of its further listen addresses.
func checkProcess(v settingValues, addressKeys ...string) error {
	for _, key := range append(addressKeys, "ops_addr") {
		_, port, err := net.SplitHostPort(v[key])
		if err == nil {
			_, err = net.DefaultResolver.LookupPort(context.Background(), "tcp", port) // vet:allow a port is not looked up in DNS
		}
		if err != nil && v[key] != "" {
			return withoutTokens("%s: %q is not valid: want host:port, with a port up to 65535", key, v[key])
		}
	}
	return cmp.Or(cmdline.CheckLog(v["log_level"], v["log_format"]), checkCertificateSource(v["join_token"], v["spiffe_socket"]))
}
