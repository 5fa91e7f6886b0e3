package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// DefaultTrustDomain is the SPIFFE trust domain of a cluster's own authority.
const DefaultTrustDomain = "muster"

// joinTimeout is how long a new server tries to get a certificate.
const joinTimeout = 30 * time.Second

// ownCertificate keeps this server's certificate of the cluster's own authority, for all ports.
type ownCertificate struct {
	cfg      Config
	dir      string
	identity *join.Identity
	// made is an authority of this server's that the cluster does not have yet.
	made *join.Authority
	// authority is the cluster's, and signer the same, ready to sign.
	authority *musterv1.ClusterAuthority
	signer    *join.Authority
}

// withCertificate returns the configuration with a certificate of the cluster's own authority, if it
// names no files: the one in the data directory, one for the join token, or that of a new cluster.
func (c Config) withCertificate() (Config, *ownCertificate, error) {
	if c.Insecure || c.AdminTLS.Enabled() || c.XDSTLS.Enabled() || c.RaftTLS != (raftstore.TLSFiles{}) || c.ServerID == "" || c.DataDir == "" {
		return c, nil, nil
	}
	o := &ownCertificate{cfg: c, dir: filepath.Join(c.DataDir, "tls")}
	var err error
	o.identity, err = join.Read(o.dir)
	switch {
	case c.AuthorityCertFile != "" || c.AuthorityKeyFile != "":
		if o.made, err = join.ReadAuthority(c.AuthorityCertFile, c.AuthorityKeyFile, time.Now()); err == nil {
			err = o.provide(o.made)
		}
	case err == nil && o.identity.Subject().ID == c.ServerID: // expired or not: the log has the authority
	case c.JoinToken != "":
		ctx, cancel := context.WithTimeout(context.Background(), joinTimeout)
		defer cancel()
		var k *join.Keeper
		k, err = join.NewKeeper(ctx, join.KeeperConfig{
			Dir: o.dir, Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: c.ServerID, Hosts: c.hosts(), Token: c.JoinToken, Logger: c.Logger,
		})
		if err == nil {
			o.identity = k.Identity()
		}
	case c.Bootstrap:
		if o.made, err = join.NewAuthority(cmp.Or(c.TrustDomain, DefaultTrustDomain), time.Now()); err == nil {
			err = o.provide(o.made)
		}
	case errors.Is(err, fs.ErrNotExist):
		return c, nil, nil // validate says what is missing
	}
	if err != nil {
		return c, nil, err
	}
	identity, authorities := join.Files(o.dir)
	c.AdminTLS = auth.TLSFiles{CertFile: identity, KeyFile: identity}
	c.XDSTLS = auth.TLSFiles{CertFile: identity, KeyFile: identity, ClientCAFile: authorities}
	if c.RaftAddr != "" {
		c.RaftTLS = raftstore.TLSFiles{CertFile: identity, KeyFile: identity, CAFile: authorities}
	}
	c.TrustDomain, c.joined = o.identity.TrustDomain(), o.made == nil
	return c, o, nil
}

func (o *ownCertificate) provide(by *join.Authority) error {
	to := join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: o.cfg.ServerID, Hosts: o.cfg.hosts(), Admitted: time.Now()}
	if o.identity != nil {
		to.Admitted = o.identity.Subject().Admitted
	}
	identity, err := by.Provide(o.dir, to, time.Now(), o.cfg.CertificateLifetime)
	if err == nil {
		o.identity = identity
	}
	return err
}

// hosts returns the names and addresses at which this server may be reached.
func (c Config) hosts() []string {
	hosts := append([]string{"localhost", "127.0.0.1", "::1"}, c.Hosts...)
	if name, err := os.Hostname(); err == nil {
		hosts = append(hosts, name)
	}
	everywhere := false
	for _, addr := range []string{c.AdminAddr, c.XDSAddr, c.RaftAddr, c.RaftAdvertise} {
		host, _, _ := net.SplitHostPort(addr)
		if ip := net.ParseIP(host); host != "" && (ip == nil || !ip.IsUnspecified()) {
			hosts = append(hosts, host)
		} else {
			everywhere = true
		}
	}
	if addrs, err := net.InterfaceAddrs(); everywhere && err == nil {
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
				hosts = append(hosts, n.IP.String())
			}
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// certificateInterval is how often the certificate is looked at.
const certificateInterval = time.Second

// keepCertificate gives a new cluster its authority, and renews this server's certificate, until
// ctx ends.
func (s *Server) keepCertificate(ctx context.Context) error {
	ticker := time.NewTicker(certificateInterval)
	defer ticker.Stop()
	for failing := false; ; {
		renewed, err := s.own.update(ctx, s.store)
		if err != nil && ctx.Err() == nil && !failing {
			s.cfg.Logger.Warn("this server's certificate could not be renewed yet", "expires", s.own.identity.Expires(), "error", err)
		}
		failing = err != nil
		if renewed && err == nil {
			s.records.AddCertificate(ctx, s.own.identity.Subject().Name(), "", "automatically, until "+s.own.identity.Expires().Format(time.RFC3339), nil)
			s.adminTLS.Reload()
			s.xdsTLS.Reload()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// update reports whether there is a new certificate.
func (o *ownCertificate) update(ctx context.Context, store *raftstore.Store) (renewed bool, err error) {
	kept := store.State().Authority()
	if kept == nil {
		return false, o.give(ctx, store)
	}
	if kept != o.authority {
		if o.signer, err = join.LoadAuthority(kept); err != nil {
			return false, err
		}
		o.authority = kept
	} else if time.Now().Before(o.identity.RenewAt()) {
		return false, nil
	}
	if o.identity.IssuedBy(o.signer) && time.Now().Before(o.identity.RenewAt()) {
		return false, nil
	}
	return true, o.provide(o.signer)
}

// give makes the cluster's authority, on the leader of a cluster without one. The keys in this
// server's key file become the cluster's before: those who join have no such file.
func (o *ownCertificate) give(ctx context.Context, store *raftstore.Store) error {
	if _, _, leads := store.Leader(); !leads {
		return nil
	}
	for _, k := range o.cfg.Keys.All() {
		key := k.Proto()
		key.Sha256 = k.Hash[:]
		_, err := store.Apply(ctx, &musterv1.Command{
			Author: "muster", Time: timestamppb.Now(),
			Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
				Change: &musterv1.ChangeApiKeysCommand_Create{Create: key},
			}},
		})
		if err != nil && !errors.Is(err, state.ErrExists) {
			return fmt.Errorf("store API key %q in the cluster: %w", k.Name, err)
		}
	}
	if o.made == nil {
		made, err := join.NewAuthority(o.identity.TrustDomain(), time.Now())
		if err != nil {
			return err
		}
		o.made = made
	}
	kept, err := o.made.Kept()
	if err != nil {
		return err
	}
	_, err = store.Apply(ctx, &musterv1.Command{
		Author: "muster", Time: timestamppb.Now(),
		Command: &musterv1.Command_ChangeJoining{ChangeJoining: &musterv1.ChangeJoiningCommand{
			Change: &musterv1.ChangeJoiningCommand_Authority{Authority: kept},
		}},
	})
	if errors.Is(err, state.ErrExists) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("create the cluster's CA: %w", err)
	}
	return nil
}
