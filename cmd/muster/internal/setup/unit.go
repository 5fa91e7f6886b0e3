package setup

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/sleep"
)

const (
	// readyTimeout exceeds the time for which a new server tries to get a certificate, so that its error is seen.
	readyTimeout = time.Minute
	pollInterval = 250 * time.Millisecond
	logLines     = "10"
)

// checkUnit returns an error unless the role's unit exists and takes all its settings from the role's file.
func (r role) checkUnit(ctx context.Context) error {
	command, err := exec.CommandContext(ctx, "systemctl", "show", "--property=ExecStart", "--value", r.unit).Output()
	if err != nil || len(bytes.TrimSpace(command)) == 0 {
		return &cmdline.UsageError{Err: fmt.Errorf("systemd has no unit %s", r.unit), Try: "the Debian package, or the example units; see " + manual.URL("docs/start/install.md")}
	}
	if !bytes.Contains(command, []byte(" --config "+r.file())) {
		return &cmdline.UsageError{Err: fmt.Errorf("the unit %s does not read %s", r.unit, r.file()), Try: "systemctl cat " + r.unit + ", and removing what replaces its ExecStart"}
	}
	if _, err := os.Stat("/etc/default/muster-agent"); err == nil && r.name == "agent" {
		return cmdline.Usagef("/etc/default/muster-agent would take precedence over these settings: remove it")
	}
	return nil
}

// start enables the unit, applies an action such as restart, and waits until the daemon is ready.
func (r role) start(ctx context.Context, action, opsAddr string) error {
	since := time.Now().UTC().Format("2006-01-02 15:04:05.000000 UTC")
	if err := errors.Join(systemctl(ctx, "enable", r.unit), systemctl(ctx, action, r.unit)); err != nil {
		return err
	}
	err := r.awaitReady(ctx, opsAddr)
	if err == nil {
		return nil
	}
	if errors.Is(err, errExited) && action == "restart" {
		err = errors.Join(err, systemctl(ctx, "disable", "--now", r.unit)) // it would restart for ever
	}
	log, _ := exec.CommandContext(ctx, "journalctl", "--output=cat", "--lines="+logLines, "--since="+since, "_SYSTEMD_UNIT="+r.unit+".service").Output()
	return &cmdline.Failure{
		Err: fmt.Errorf("the %s %w. Its log ends with:\n  %s", r.name, err, bytes.ReplaceAll(bytes.TrimSpace(log), []byte("\n"), []byte("\n  "))), Code: cmdline.ExitUnavailable,
		Try: "muster setup again, after fixing the cause; " + manual.URL("docs/start/production.md") + " has the ports to open",
	}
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
		DialContext:       new(names.Resolver).Dial,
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
