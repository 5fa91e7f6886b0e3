package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/chaos/faultfs"
	"github.com/musterhq/muster/test/chaos/netlab"
)

const (
	trustDomain = "chaos.test"
	adminPort   = "7443"
	xdsPort     = "7943"
	raftPort    = "7100"
	// diskTimeout is the servers' watchdog limit.
	diskTimeout = 3 * time.Second
	// certificateLifetime is short, so that renewals are too.
	certificateLifetime = time.Minute
	// backupKeep is small, so that the scheduled backups soon displace each other.
	backupKeep = 2
)

// host is a place for a server: a namespace and a disk. It outlives the servers
// that run on it, one after another.
type host struct {
	name, ip string
	backing  string // what faultfs serves
	mount    string // the disk as the server sees it
	arms     string // armed failpoints
	disk     *faultfs.FS
}

func (h *host) addr(port string) string { return h.ip + ":" + port }

func (h *host) dnsName() string { return h.name + "." + trustDomain }

// node is a server with its data on a host.
type node struct {
	program
	host *host
	// advertised, if set, is the host whose Raft address it claims instead of its own.
	advertised *host
	dir        string // of its API key file
	boot       bool
	// join are raft addresses, and token the join token of a server that does not bootstrap.
	join, token string
}

// newNode prepares a server's API key file.
func (l *lab) newNode(id string, h *host) (*node, error) {
	n := &node{program: program{id: id, log: filepath.Join(l.dir, id+".log")}, host: h, dir: filepath.Join(l.dir, "conf-"+id)}
	if err := os.MkdirAll(n.dir, 0o700); err != nil {
		return nil, err
	}
	return n, auth.WriteKeys(filepath.Join(n.dir, "keys.json"), []auth.Key{auth.NewKey("chaos", auth.RoleAdmin, l.secret)})
}

// caFile holds the CAs that the server on a host trusts, below the fault-injecting mount.
func (h *host) caFile() string { return filepath.Join(h.backing, "data", "tls", "ca.pem") }

// tls verifies the server on a host by the CAs that it has at each handshake.
func (h *host) tls() *tls.Config {
	return &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(state tls.ConnectionState) error {
		cas, err := os.ReadFile(h.caFile())
		if err != nil {
			return err
		}
		options := x509.VerifyOptions{DNSName: h.ip, Roots: x509.NewCertPool()}
		options.Roots.AppendCertsFromPEM(cas)
		_, err = state.PeerCertificates[0].Verify(options)
		return err
	}}
}

// dataDir is where the server keeps its data, as the server sees it.
func (n *node) dataDir() string { return filepath.Join(n.host.mount, "data") }

// backingDir is dataDir below the fault-injecting mount.
func (n *node) backingDir() string { return filepath.Join(n.host.backing, "data") }

// start starts the server's process.
func (c *cluster) start(n *node) error {
	args := []string{
		"server", "--server-id", n.id, "--data-dir", n.dataDir(),
		"--admin-addr", n.host.addr(adminPort), "--xds-addr", n.host.addr(xdsPort), "--raft-addr", n.host.addr(raftPort),
		"--ops-addr", "127.0.0.1:9100",
		"--api-keys-file", filepath.Join(n.dir, "keys.json"), "--trust-domain", trustDomain,
		"--raft-advertise", c.network.advertised(cmp.Or(n.advertised, n.host), raftPort), "--xds-advertise", c.network.advertised(n.host, xdsPort),
		"--log-format", "json",
	}
	if !c.defaults {
		args = append(args,
			"--certificate-lifetime", certificateLifetime.String(), "--promote-after", "300ms", "--disk-timeout", diskTimeout.String(),
			"--snapshot-threshold", fmt.Sprint(c.network.snapshotThreshold()), "--snapshot-interval", "500ms", "--shutdown-grace", "2s",
			"--backup-store", c.backupDir(), "--backup-recipient", c.recipient, "--backup-interval", "10s", "--backup-keep", fmt.Sprint(backupKeep))
	}
	if n.boot {
		args = append(args, "--bootstrap")
	}
	if n.join != "" {
		args = append(args, "--servers", n.join)
	}
	if n.token != "" {
		args = append(args, "--join-token", n.token)
	}
	return c.launch(&n.program, n.host, slices.Concat(args, c.flags, n.flags))
}

// restart stops a server by SIGTERM, calls meanwhile, and returns when the cluster is whole again.
func (c *cluster) restart(ctx context.Context, n *node, meanwhile func() error) error {
	if err := n.stop(ctx); err != nil {
		return violated("%v", err)
	}
	if err := meanwhile(); err != nil {
		return err
	}
	if err := c.start(n); err != nil {
		return err
	}
	if err := c.settle(ctx, healLimit); err != nil {
		return violated("I4: %v", err)
	}
	return nil
}

// backupDir is where all servers keep their scheduled backups.
func (l *lab) backupDir() string { return filepath.Join(l.dir, "backups") }

// wipe removes the server's data.
func (n *node) wipe() error { return os.RemoveAll(n.backingDir()) }

// newHost makes a namespace and a disk.
func (l *lab) newHost(i int) (*host, error) {
	h := &host{name: fmt.Sprintf("h%d", i), ip: fmt.Sprintf("10.77.0.%d", i)}
	h.backing, h.mount, h.arms = filepath.Join(l.dir, "disk", h.name), filepath.Join(l.dir, "mnt", h.name), filepath.Join(l.dir, "arms", h.name)
	for _, dir := range []string{h.backing, h.mount, h.arms} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	if err := l.net.Add(h.name, h.ip); err != nil {
		return nil, err
	}
	l.dns.Set(h.dnsName(), h.ip)
	var err error
	h.disk, err = faultfs.Mount(h.backing, h.mount)
	return h, err
}

// clear undoes whatever was done to a host.
func (l *lab) clear(h *host) error {
	h.disk.Resume()
	h.disk.Free()
	h.disk.FailWrites(0, 0)
	armed, err := filepath.Glob(filepath.Join(h.arms, "*"))
	if err != nil {
		return err
	}
	for _, path := range armed {
		_ = os.Remove(path)
	}
	return errors.Join(l.net.Set(h.name, netlab.Rules{}), l.net.Lose(h.name, 0))
}

// arm makes the server on a host panic at a failpoint.
func (h *host) arm(failpoint string) error {
	return os.WriteFile(filepath.Join(h.arms, failpoint), nil, 0o600)
}
