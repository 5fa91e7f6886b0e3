package setup

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/relay"
)

const (
	// readyTimeout exceeds the time for which a new server tries to get a certificate, so that its error is seen.
	readyTimeout = time.Minute
	pollInterval = 250 * time.Millisecond
	logLines     = "10"
)

// encode returns the text of the role's file.
func (r role) encode(s settings) []byte {
	text, _ := yaml.Marshal(s) // strings and lists of strings cannot fail
	return append(fmt.Appendf(nil, "# After a change, run: systemctl restart %s\n# \"muster config print %s\" lists every setting.\n", r.unit, r.name), text...)
}

// write replaces the role's file with one that only its user can read.
func (r role) write(text []byte) error {
	owner, err := user.Lookup(r.user)
	if err != nil {
		return err
	}
	uid, uidErr := strconv.Atoi(owner.Uid)
	gid, gidErr := strconv.Atoi(owner.Gid)
	if err := errors.Join(uidErr, gidErr); err != nil {
		return err
	}
	if err := atomicfile.Write(r.file(), text, 0o600); err != nil {
		return err
	}
	return os.Lchown(r.file(), uid, gid)
}

// hasData reports whether the role has joined a cluster or created one on this host.
func (r role) hasData() bool {
	dir := r.dataDir()
	if r.name == "server" {
		_, err := os.Stat(filepath.Join(dir, "raft"))
		return err == nil
	}
	return join.Joined(filepath.Join(dir, "tls")) || relay.LastCachedGroup(dir) != "" || dataplane.LastCachedGroup(dir) != ""
}

// start writes the settings, starts the unit and waits until the daemon is ready. A repeated call with the same
// settings changes nothing. With bootstrap, a server without data creates a cluster.
func (r role) start(ctx context.Context, a *cmdline.App, s settings, bootstrap bool) (err error) {
	text := r.encode(s)
	old, err := os.ReadFile(r.file())
	if errors.Is(err, fs.ErrPermission) {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitDenied, Try: "the same command as root"}
	}
	if err := systemctl(ctx, "cat", r.unit); err != nil {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid, Try: "the Debian package, or the units in examples/systemd; see docs/start/install.md"}
	}
	action := "restart"
	switch same := bytes.Equal(old, text); {
	case r.hasData() && same:
		action = "start"
	case r.hasData():
		return &cmdline.Failure{
			Err: fmt.Errorf("this host already has a %s, with other settings", r.name), Code: cmdline.ExitConflict,
			Try: fmt.Sprintf("edit %s and run systemctl restart %s; or, to start anew, stop it and move %s away", r.file(), r.unit, r.dataDir()),
		}
	default:
		if err == nil && !same {
			if err := os.Rename(r.file(), r.file()+".old"); err != nil {
				return err
			}
		}
		first := text
		if bootstrap {
			// If the setting stayed, a server that has lost its data would create a second cluster.
			first = append(bytes.Clone(text), "bootstrap: true\n"...)
			defer func() { err = errors.Join(err, r.write(text)) }()
		}
		if err := r.write(first); err != nil {
			return err
		}
		a.Say("Wrote %s.", r.file())
	}
	since := time.Now()
	if err := errors.Join(systemctl(ctx, "enable", r.unit), systemctl(ctx, action, r.unit)); err != nil {
		return err
	}
	if err := r.awaitReady(ctx, s.text("ops_addr")); err != nil {
		if errors.Is(err, errExited) && !r.hasData() {
			err = errors.Join(err, systemctl(ctx, "disable", "--now", r.unit)) // it would restart for ever
		}
		log, _ := exec.CommandContext(ctx, "journalctl", "--output=cat", "--lines="+logLines, "--since="+since.UTC().Format("2006-01-02 15:04:05.000000 UTC"), "_SYSTEMD_UNIT="+r.unit+".service").Output()
		return &cmdline.Failure{Err: fmt.Errorf("the %s %w\n%s", r.name, err, bytes.TrimSpace(log)), Code: cmdline.ExitUnavailable, Try: "journalctl -u " + r.unit + "; docs/start/production.md has the ports to open"}
	}
	return nil
}

func systemctl(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}

var errExited = errors.New("has exited")

// awaitReady polls /readyz of the ops port until it succeeds, the daemon exits or readyTimeout has passed.
func (r role) awaitReady(ctx context.Context, opsAddr string) error {
	host, port, _ := net.SplitHostPort(opsAddr)
	scheme := "http"
	if r.name == "relay" && !failover.Loopback(host) {
		scheme = "https"
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // a probe of this host, which sends nothing
	}}
	for deadline := time.Now().Add(readyTimeout); sleep.For(ctx, pollInterval); {
		why := probe(ctx, client, scheme+"://"+net.JoinHostPort(host, port)+"/readyz")
		switch {
		case systemctl(ctx, "is-active", r.unit) != nil && ctx.Err() == nil:
			return errExited
		case why == nil:
			return nil
		case time.Now().After(deadline):
			return fmt.Errorf("is not ready, and keeps trying: %w", why)
		}
	}
	return fmt.Errorf("is still starting: %w", ctx.Err())
}

func probe(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return errors.New("its ops port does not respond yet")
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	reason, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // a part is enough
	return errors.New(string(bytes.TrimSpace(reason)))
}
