package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/rotation"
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
	// served is identity for the ports, which do not wait for it to be saved.
	served atomic.Pointer[join.Identity]
	// unsaved is set while the files lack identity.
	unsaved bool
	// made is an authority of this server's that the cluster does not have yet.
	made *join.Authority
	// authority is the cluster's, and signer the same, ready to sign. Both are nil until it is known.
	authority *musterv1.ClusterAuthority
	signer    *join.Authority
	// outdated is set while identity does not match authority.
	outdated bool
	// caughtUp is set once the server has caught up. Until then its state may pass through CAs that
	// were retired long ago.
	caughtUp bool
	// hosts are what the certificate must name, as of listed.
	hosts  []string
	listed time.Time
}

// withCertificate returns the configuration with a certificate of the cluster's own authority, if it
// names no files: the one in the data directory, one for the join token, or that of a new cluster.
func (c Config) withCertificate(ctx context.Context) (Config, *ownCertificate, error) {
	if c.Insecure || c.AdminTLS.Enabled() || c.XDSTLS.Enabled() || c.RaftTLS != (raftstore.TLSFiles{}) || c.ServerID == "" || c.DataDir == "" {
		return c, nil, nil
	}
	o := &ownCertificate{cfg: c, dir: filepath.Join(c.DataDir, "tls"), listed: time.Now()}
	var err error
	if o.hosts, err = c.hosts(net.InterfaceAddrs); err != nil {
		c.Logger.Warn("cannot list this machine's addresses, so its certificate may lack some: add them to tls_hosts, or allow AF_NETLINK", "error", err)
	}
	if c.AuthorityCertFile != "" || c.AuthorityKeyFile != "" {
		if o.made, err = join.ReadAuthority(c.AuthorityCertFile, c.AuthorityKeyFile, time.Now()); err != nil {
			return c, nil, err
		}
	}
	_, noStore := os.Stat(filepath.Join(c.DataDir, "raft"))
	o.identity, err = join.Read(o.dir)
	switch {
	case err == nil && o.identity.Subject().ID == c.ServerID: // start checks it against the log
	case o.made == nil && noStore == nil && (c.JoinToken != "" || c.Bootstrap || err != nil && join.Joined(o.dir)):
		err = o.replaceLost(ctx)
	case o.made != nil || c.JoinToken != "" || c.Bootstrap:
		err = o.obtain(ctx)
	case errors.Is(err, fs.ErrNotExist):
		return c, nil, nil // validate says what is missing
	}
	if err != nil {
		return c, nil, err
	}
	o.use(o.identity)
	if o.made == nil && c.JoinToken != "" && len(c.Join) == 0 {
		c.Bootstrap = false // a certificate from an earlier attempt to join must not lead to a second cluster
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

// replaceLost gives a server that has a store a certificate for its token, which the cluster refuses for a
// member. Otherwise it gives it an expired one of no cluster, with which to open the store: start renews that
// from the log, or obtains another. Every revocation of this server's id covers the renewals.
func (o *ownCertificate) replaceLost(ctx context.Context) error {
	other := o.identity
	if o.cfg.JoinToken != "" && o.exchangeToken(ctx, join.NewKeeper) == nil { // one attempt: the cluster may need this server for a quorum
		return nil
	}
	if other != nil {
		return fmt.Errorf("the certificate in %s belongs to server %q, but server_id is %q: correct server_id, or delete that directory", o.dir, other.Subject().ID, o.cfg.ServerID)
	}
	o.cfg.Logger.Warn("this server has no usable certificate; it issues one if its data directory has the cluster's CA", "dir", o.dir)
	nobody, err := join.NewAuthority(cmp.Or(o.cfg.TrustDomain, DefaultTrustDomain), time.Now())
	if err != nil {
		return err
	}
	epoch := time.Unix(0, 0)
	o.identity, err = nobody.Provide(o.dir, join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: o.cfg.ServerID, Admitted: epoch}, epoch, 0)
	return err
}

// obtain gets a certificate without the cluster's CA key: from the CA files, for the join token, or
// from a new CA.
func (o *ownCertificate) obtain(ctx context.Context) (err error) {
	switch {
	case o.made != nil:
	case o.cfg.JoinToken != "" && o.cfg.Bootstrap && len(o.cfg.Join) == 0:
		return errors.New("bootstrap would create a second cluster beside that of join_token: remove bootstrap, and set servers to the addresses of that cluster")
	case o.cfg.JoinToken != "":
		return o.exchangeToken(ctx, awaitKeeper)
	case o.cfg.Bootstrap && slices.ContainsFunc(o.cfg.Join, o.isOtherServer):
		return errSeparateCAs
	case o.cfg.Bootstrap:
		if o.made, err = join.NewAuthority(cmp.Or(o.cfg.TrustDomain, DefaultTrustDomain), time.Now()); err != nil {
			return err
		}
	default:
		return errors.New("this server's certificate is lost or has expired, and its data directory has no cluster to renew it from: set join_token")
	}
	return o.provide(o.made)
}

// errSeparateCAs stops a server that would wait for ever: it must hear from the other servers before it creates a
// cluster, and cannot trust them with a CA of its own.
var errSeparateCAs = errors.New("with both bootstrap and servers, each server would create its own CA and refuse the others: " +
	"start the first with bootstrap and without servers, then the others with servers and a join_token from muster join-token create --for server; " +
	"or give all of them the same authority_cert_file and authority_key_file (" + manual.URL("docs/operate/servers.md#the-same-settings-on-every-server") + ")")

// isOtherServer reports whether a raft address may be another server's.
func (o *ownCertificate) isOtherServer(addr string) bool {
	host, port, _ := net.SplitHostPort(addr)
	if addr == o.cfg.RaftAdvertise || addr == o.cfg.RaftAddr {
		return false
	}
	if _, own, _ := net.SplitHostPort(o.cfg.RaftAddr); port != own {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), joinTimeout)
	defer cancel()
	var resolver names.Resolver
	defer resolver.Close()
	ips, _ := resolver.LookupNetIP(ctx, "ip", host) // a name that does not resolve is not this server's
	return len(ips) == 0 || slices.ContainsFunc(ips, func(ip netip.Addr) bool { return !slices.Contains(o.hosts, ip.String()) })
}

// exchangeToken replaces the certificate, if there is one, with one for the join token.
func (o *ownCertificate) exchangeToken(ctx context.Context, newKeeper func(context.Context, join.KeeperConfig) (*join.Keeper, error)) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	staged := o.dir + ".new"
	if err := os.RemoveAll(staged); err != nil {
		return err
	}
	k, err := newKeeper(ctx, join.KeeperConfig{
		Dir: staged, Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: o.cfg.ServerID, Hosts: o.hosts, Token: o.cfg.JoinToken, Logger: o.cfg.Logger,
	})
	if err != nil {
		return err
	}
	o.use(k.Identity())
	return errors.Join(o.identity.Save(o.dir), os.RemoveAll(staged))
}

// awaitKeeper is like [join.NewKeeper], but retries until ctx ends while no server responds or leads.
func awaitKeeper(ctx context.Context, cfg join.KeeperConfig) (*join.Keeper, error) {
	k, err := join.OpenKeeper(cfg)
	if err != nil {
		return nil, err
	}
	if err := k.CheckServers(); err != nil {
		return nil, err
	}
	if err = k.Await(ctx); errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("no server issued a certificate for the join token within %s (the log has each failure): check that the cluster has a leader, and that this host reaches %s",
			joinTimeout, strings.Join(k.Servers(), ", "))
	}
	return k, err
}

func (o *ownCertificate) use(identity *join.Identity) {
	o.identity = identity
	o.served.Store(identity)
}

// provide issues a certificate, and puts it to use even if it cannot be saved: a full disk must not
// disconnect the data planes.
func (o *ownCertificate) provide(by *join.Authority) error {
	to := join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: o.cfg.ServerID, Hosts: o.hosts, Admitted: time.Now()}
	if o.identity != nil {
		to.Admitted = o.identity.Subject().Admitted
	}
	identity, err := by.Provide(o.dir, to, time.Now(), o.cfg.CertificateLifetime)
	if identity != nil {
		o.use(identity)
		o.unsaved = err != nil
	}
	return err
}

// hosts returns the sorted names and addresses at which this server may be reached. If listing the
// machine's addresses fails, it returns the others and the error.
func (c Config) hosts(machine func() ([]net.Addr, error)) (hosts []string, err error) {
	hosts = append([]string{"localhost", "127.0.0.1", "::1"}, c.Hosts...)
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
	var addrs []net.Addr
	if everywhere {
		addrs, err = machine()
	}
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
			hosts = append(hosts, n.IP.String())
		}
	}
	for i, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			hosts[i] = ip.String() // as it is read from a certificate
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts), err
}

// startCertificate makes the certificate valid before the server takes part in the cluster.
func (s *Server) startCertificate(ctx context.Context) error {
	logged, err := s.store.LoggedAuthority()
	if err == nil {
		err = s.own.start(ctx, logged)
	}
	if err != nil {
		return fmt.Errorf("this server's certificate: %w", err)
	}
	s.cfg.TrustDomain = s.own.identity.TrustDomain()
	s.reloadCertificate()
	return nil
}

func (s *Server) reloadCertificate() {
	s.store.ReloadCertificate()
	s.adminTLS.Reload()
	s.xdsTLS.Reload()
}

// renewedContent returns the source of the files' content if they are those of a certificate that this process
// renews, and otherwise nil. The ports take such a certificate from memory.
func (s *Server) renewedContent(files auth.TLSFiles) func() (identity, authorities []byte) {
	switch {
	case s.own != nil:
		return func() (identity, authorities []byte) { return s.own.served.Load().PEM() }
	case keeps(s.cfg.Keeper, files):
		return func() (identity, authorities []byte) { return s.cfg.Keeper.Identity().PEM() }
	}
	return nil
}

// listenTLS opens the admin or the xDS port.
func (s *Server) listenTLS(addr string, files auth.TLSFiles) (net.Listener, *auth.TLS, error) {
	content := s.renewedContent(files)
	if content == nil {
		return auth.Listen(addr, files, s.cfg.Logger)
	}
	certs, err := auth.TLSInMemory(files, content, s.cfg.Logger)
	if err != nil {
		return nil, nil, err
	}
	ln, err := net.Listen("tcp", addr)
	return ln, certs, err
}

// keeps reports whether a keeper, which may be nil, has the content of all the files.
func keeps(k *join.Keeper, files auth.TLSFiles) bool {
	if k == nil || k.Identity() == nil {
		return false
	}
	identity, authorities := k.Files()
	return files.CertFile == identity && files.KeyFile == identity && cmp.Or(files.ClientCAFile, authorities) == authorities
}

// start renews the certificate from the CA in the server's own log, which is nil if the server has not
// been in a cluster.
func (o *ownCertificate) start(ctx context.Context, logged *musterv1.ClusterAuthority) error {
	expired := time.Now().After(o.identity.Expires())
	token, err := join.ParseToken(o.cfg.JoinToken)
	hasToken := err == nil
	if logged == nil {
		switch {
		case hasToken && len(o.cfg.Join) == 0:
			o.cfg.Logger.Warn("this server has a join token but no servers to join: set servers to the raft addresses of the cluster, or run muster cluster join")
		case !o.cfg.Bootstrap && len(o.cfg.Join) == 0:
			o.cfg.Logger.Warn("this server has no cluster: set servers to join one, or bootstrap to create one")
		case !hasToken && o.made == nil && o.cfg.Bootstrap && len(o.cfg.Join) > 0:
			// The certificate may also be the cluster's, on a server that has lost only its store.
			o.cfg.Logger.Warn("if the other servers refuse this one's certificate, it is from a CA of its own: delete the directory and start again", "dir", o.dir)
		}
		if o.made != nil || expired || hasToken && !o.presents(token.Authority[:]) {
			return o.obtain(ctx)
		}
		return nil
	}
	if hasToken && logged.GetVersion() == 0 && !rotation.Knows(logged, token.Authority[:]) {
		o.cfg.Logger.Warn("the join token is of another cluster than this server's data, and is ignored: to join that cluster, move the data directory away")
	}
	if err := o.follow(logged); err != nil {
		return err
	}
	issued := o.identity.RenewAt().Add(o.identity.RenewAt().Sub(o.identity.Expires()))
	ofOldFiles := false
	if o.made != nil && o.identity.IssuedBy(o.made) {
		fingerprint := o.made.Fingerprint()
		ofOldFiles = rotation.Knows(logged, fingerprint[:]) && !bytes.Equal(fingerprint[:], rotation.Fingerprint(logged.GetPending().GetCertificate()))
	}
	if !expired && !o.postdated() && !o.identity.IssuedBy(o.signer) && !ofOldFiles && !issued.Before(rotation.ChangedAt(logged)) {
		o.authority, o.signer = nil, nil // the certificate is newer than the log
		return nil
	}
	named := slices.Sorted(slices.Values(o.identity.Subject().Hosts))
	o.outdated = o.outdated || !slices.Equal(named, o.hosts)
	renewed, err := o.renew()
	if renewed {
		o.cfg.Logger.Info("renewed this server's certificate", "expires", o.identity.Expires(), "had_expired", expired)
	}
	if renewed || !expired {
		return nil // keepCertificate retries, and logs why
	}
	return err
}

// presents reports whether the chain of the certificate contains a fingerprint.
func (o *ownCertificate) presents(fingerprint []byte) bool {
	file, _ := join.Files(o.dir)
	pair, err := tls.LoadX509KeyPair(file, file)
	return err == nil && slices.ContainsFunc(pair.Certificate, func(der []byte) bool { return bytes.Equal(rotation.Fingerprint(der), fingerprint) })
}

// follow makes a CA record the one to renew from.
func (o *ownCertificate) follow(kept *musterv1.ClusterAuthority) error {
	signer, err := join.LoadAuthority(kept)
	if err != nil {
		return err
	}
	if o.cfg.AuthorityCertFile != "" && o.made.Fingerprint() != signer.Fingerprint() {
		o.cfg.Logger.Warn("authority_cert_file is not the cluster's signing CA: after its retirement, a new server cannot join with it", "file", o.cfg.AuthorityCertFile)
	}
	_, trusted := o.identity.PEM()
	o.authority, o.signer, o.outdated = kept, signer, !o.identity.IssuedBy(signer) || !bytes.Equal(trusted, signer.PEM())
	return nil
}

// postdated reports whether the certificate is not valid yet, as after the correction of a clock that was
// ahead when it was issued.
func (o *ownCertificate) postdated() bool { return time.Now().Before(o.identity.NotBefore()) }

// renew issues a new certificate if the CAs have changed, a host is missing, or it is due or not valid yet.
// Otherwise it repeats a failed save. A new certificate that could not be saved comes with an error.
func (o *ownCertificate) renew() (renewed bool, err error) {
	named := o.identity.Subject().Hosts
	missing := slices.ContainsFunc(o.hosts, func(h string) bool { return !slices.Contains(named, h) })
	if o.signer == nil || !o.outdated && !missing && !o.postdated() && time.Now().Before(o.identity.RenewAt()) {
		if o.unsaved {
			err = o.identity.Save(o.dir)
			o.unsaved = err != nil
		}
		return false, err
	}
	before := o.identity
	if err = o.provide(o.signer); o.identity == before {
		return false, err
	}
	o.outdated = false
	return true, err
}

// How often the certificate is checked, and how often the machine's addresses are listed.
const (
	certificateInterval = time.Second
	addressInterval     = 5 * time.Second
)

// keepCertificate gives a new cluster its authority, and renews this server's certificate, until
// ctx ends.
func (s *Server) keepCertificate(ctx context.Context) error {
	ticker := time.NewTicker(certificateInterval)
	defer ticker.Stop()
	changed, stop := s.store.Watch()
	defer stop()
	for failing := false; ; {
		renewed, err := s.own.update(ctx, s.store)
		switch {
		case err == nil || ctx.Err() != nil || failing:
		case s.own.unsaved:
			s.cfg.Logger.Warn("this server's new certificate is in use, but cannot be saved yet", "error", err)
		default:
			s.cfg.Logger.Warn("this server's certificate could not be renewed yet", "expires", s.own.identity.Expires(), "error", err)
		}
		failing = err != nil
		if renewed {
			s.reloadCertificate()
			s.records.AddCertificate(ctx, s.own.identity.Subject().Name(), "", "automatically, until "+s.own.identity.Expires().Format(time.RFC3339), nil)
		}
		wake := changed
		if failing {
			wake = nil // retry at the ticker's pace, not with every write
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-wake:
		}
	}
}

// update reports whether there is a new certificate.
func (o *ownCertificate) update(ctx context.Context, store *raftstore.Store) (renewed bool, err error) {
	o.caughtUp = o.caughtUp || store.Ready() == nil
	switch kept := store.State().Authority(); {
	case !o.caughtUp:
	case kept == nil:
		err = o.give(ctx, store)
	case kept != o.authority:
		err = o.follow(kept)
	}
	if err != nil {
		return false, err
	}
	if time.Since(o.listed) >= addressInterval {
		if hosts, err := o.cfg.hosts(net.InterfaceAddrs); err == nil { // a lasting failure was logged at the start
			o.hosts = hosts
		}
		o.listed = time.Now()
	}
	return o.renew()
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
