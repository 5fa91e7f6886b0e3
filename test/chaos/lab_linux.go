package main

import (
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/age"

	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/chaos/netlab"
)

// hostCount is how many hosts there are: three for the cluster, the rest for
// servers that join it.
const hostCount = 5

// lab is what outlives a cluster: namespaces, disks, the binaries.
type lab struct {
	dir    string // in memory, gone with this process
	binary string
	// oldBinary is the last release, and envoy the Envoy that agents run.
	oldBinary, envoy string

	net    *netlab.Lab
	dns    *netlab.DNS
	secret string
	// recipient is the public key of the scheduled backups.
	recipient string
	// hosts are those of the cluster under test, and spareHosts those of a second one.
	hosts, spareHosts []*host
	wg                *sync.WaitGroup // waits for the processes
	begin             time.Time
}

func newLab(binary, oldBinary, envoy string) (*lab, error) {
	// Outside these namespaces the directory stays empty.
	dir, err := os.MkdirTemp(filepath.Dir(binary), "lab")
	if err != nil {
		return nil, err
	}
	if err := netlab.Tmpfs(dir, 4096); err != nil {
		return nil, err
	}
	l := &lab{dir: dir, binary: binary, oldBinary: oldBinary, envoy: envoy, secret: auth.GenerateKey(), wg: &sync.WaitGroup{}, begin: time.Now()}
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	backupKey, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, err
	}
	l.recipient = backupKey.Recipient().String()
	if l.net, err = netlab.New(); err != nil {
		return nil, err
	}
	if l.dns, err = l.net.NewDNS(dir); err != nil {
		return nil, err
	}
	for i := 1; i <= hostCount+3; i++ {
		h, err := l.newHost(i)
		if err != nil {
			return nil, err
		}
		l.hosts = append(l.hosts, h)
	}
	l.hosts, l.spareHosts = l.hosts[:hostCount], l.hosts[hostCount:]
	return l, nil
}

// close unmounts the disks. The servers must have ended.
func (l *lab) close() error {
	l.wg.Wait()
	l.dns.Close()
	var errs []error
	for _, h := range slices.Concat(l.hosts, l.spareHosts) {
		errs = append(errs, h.disk.Close())
	}
	return errors.Join(errs...)
}

// now is the time since the run began.
func (l *lab) now() time.Duration { return time.Since(l.begin) }

// linkServer puts a link to a given muster in the place of a built one.
func linkServer(dir, given string) (string, error) {
	target, err := filepath.Abs(given)
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "muster")
	return binary, os.Symlink(target, binary)
}

// hasFailpoints reports whether a muster was built with them.
func hasFailpoints(binary string) (bool, error) {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == "-tags" && strings.Contains(s.Value, "failpoints") }), nil
}

// buildServer builds muster with failpoints.
func buildServer(ctx context.Context, dir string, race bool) (string, error) {
	binary := filepath.Join(dir, "muster")
	args := []string{"build", "-tags", "failpoints", "-o", binary}
	if race {
		args = append(args, "-race")
	}
	cmd := exec.CommandContext(ctx, "go", append(args, "github.com/musterhq/muster/cmd/muster")...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build muster: %w\n%s", err, out)
	}
	return binary, nil
}
