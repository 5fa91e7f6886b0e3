package join

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// KeeperConfig describes a process that joins.
type KeeperConfig struct {
	// Dir is where the certificate is kept. It is created with mode 0700.
	Dir string
	// Role, ID and Hosts are what the process is; see [Subject].
	Role  musterv1.JoinRole
	ID    string
	Hosts []string
	// Token is a join token. It is used when Dir has no valid certificate, or one for another token,
	// which may be revoked.
	Token string
	// Servers are the host:port of xDS ports of servers or relays. Default: the token's.
	Servers []string
	// Source, if set, gives the certificates in place of the cluster. Token and Hosts do not count then.
	Source Source
	Logger *slog.Logger
}

// Keeper keeps a certificate of the cluster's authority in a directory, and renews it. Its
// methods may be called concurrently.
type Keeper struct {
	cfg     KeeperConfig
	current atomic.Pointer[Identity]
}

// NewKeeper returns a Keeper that has a certificate. It trades the token for one if the directory
// has none that is valid.
func NewKeeper(ctx context.Context, cfg KeeperConfig) (*Keeper, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	k := &Keeper{cfg: cfg}
	if cfg.Source != nil {
		return k, k.firstOffer(ctx)
	}
	var token Token
	if cfg.Token != "" {
		var err error
		if token, err = ParseToken(cfg.Token); err != nil {
			return nil, err
		}
		if len(k.cfg.Servers) == 0 {
			k.cfg.Servers = token.Servers
		}
	}
	if len(k.cfg.Servers) == 0 {
		return nil, errors.New("join: no server addresses are configured or contained in the token")
	}
	kept, err := Read(cfg.Dir)
	if err == nil {
		err = kept.Check(cfg.Role, cfg.ID, time.Now())
	}
	if err != nil && cfg.Token == "" {
		return nil, fmt.Errorf("join: a join token is needed: %w", err)
	}
	if err != nil {
		return k, k.trade(ctx, token)
	}
	k.current.Store(kept)
	traded, _ := os.ReadFile(filepath.Join(cfg.Dir, tokenFile)) // without it the token counts as new
	if hash := token.Hash(); cfg.Token != "" && !bytes.Equal(traded, hash[:]) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout) // the process must start without servers, too
		defer cancel()
		if err := k.trade(ctx, token); err != nil {
			cfg.Logger.Warn("no certificate was issued for the join token; keeping the one on disk", "error", err)
		}
	}
	return k, nil
}

// trade gets a certificate for a token.
func (k *Keeper) trade(ctx context.Context, token Token) error {
	req := &musterv1.JoinRequest{Proof: &musterv1.JoinRequest_Token{Token: token.Secret[:]}}
	if err := k.obtain(ctx, req, nil, pinned(token, k.cfg.Role)); err != nil {
		return err
	}
	hash := token.Hash()
	return replace(filepath.Join(k.cfg.Dir, tokenFile), hash[:])
}

// Servers returns the host:port of the xDS ports at which the process joined.
func (k *Keeper) Servers() []string { return k.cfg.Servers }

// Files returns the [Files] of the directory.
func (k *Keeper) Files() (identity, authorities string) { return Files(k.cfg.Dir) }

// Identity returns the certificate in use.
func (k *Keeper) Identity() *Identity { return k.current.Load() }

// TLS returns the configuration of one connection to a server or relay of the cluster.
func (k *Keeper) TLS() (*tls.Config, error) { return k.current.Load().client(), nil }

// Run renews the certificate after half of its life, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	if k.cfg.Source != nil {
		return k.follow(ctx)
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		id := k.current.Load()
		wait := time.Until(id.RenewAt())
		if wait <= 0 {
			err := k.Renew(ctx)
			if err == nil {
				k.cfg.Logger.Info("certificate renewed", "expires", k.current.Load().Expires())
				continue
			}
			if ctx.Err() == nil {
				k.cfg.Logger.Warn("the certificate could not be renewed yet", "expires", id.Expires(), "error", err)
			}
			wait = min(max(id.lifetime()/20, time.Second), time.Hour)
		}
		timer.Reset(wait)
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
	}
}

// Renew gets a new certificate for the one in use. Do not call it while Run runs.
func (k *Keeper) Renew(ctx context.Context) error {
	old := k.current.Load()
	return k.obtain(ctx, &musterv1.JoinRequest{}, old, old.client())
}

// obtain asks the servers, one after the other, for a certificate for a new key, and keeps it.
func (k *Keeper) obtain(ctx context.Context, req *musterv1.JoinRequest, old *Identity, config *tls.Config) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	if req.SigningRequest, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key); err != nil {
		return err
	}
	if old != nil {
		signature, err := old.cert.PrivateKey.(crypto.Signer).Sign(rand.Reader, renewalDigest(req.SigningRequest), crypto.SHA256)
		if err != nil {
			return err
		}
		req.Proof = &musterv1.JoinRequest_Renewal{Renewal: &musterv1.JoinRenewal{Certificate: old.cert.Leaf.Raw, Signature: signature}}
	}
	req.Role, req.Id, req.Hosts = k.cfg.Role, k.cfg.ID, k.cfg.Hosts
	var failures []error
	for _, server := range k.cfg.Servers {
		resp, err := call(ctx, server, config, req)
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %s", server, status.Convert(err).Message()))
			if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Unimplemented {
				continue
			}
			break // another server would answer the same
		}
		now, err := keep(k.cfg.Dir, resp, key)
		if err != nil {
			return err
		}
		k.current.Store(now)
		return nil
	}
	return fmt.Errorf("join: no certificate: %w", errors.Join(failures...))
}

// callTimeout limits one call, so that the next server gets its turn.
const callTimeout = 5 * time.Second

func call(ctx context.Context, server string, config *tls.Config, req *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	conn, err := grpc.NewClient(server, grpc.WithTransportCredentials(credentials.NewTLS(config)))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return musterv1.NewJoinServiceClient(conn).Join(ctx, req)
}

// renewalDigest is what the holder of a certificate signs to renew it.
func renewalDigest(signingRequest []byte) []byte {
	sum := sha256.Sum256(append([]byte("muster renewal"), signingRequest...))
	return sum[:]
}

// CheckRenewal returns the certificate that a request renews, if its key signed the request.
func CheckRenewal(r *musterv1.JoinRenewal, signingRequest []byte) (*x509.Certificate, error) {
	cert, err := x509.ParseCertificate(r.GetCertificate())
	if err != nil {
		return nil, err
	}
	key, ok := cert.PublicKey.(*ecdsa.PublicKey)
	if !ok || !ecdsa.VerifyASN1(key, renewalDigest(signingRequest), r.GetSignature()) {
		return nil, errors.New("the request is not signed with the certificate's key")
	}
	return cert, nil
}

// pinned is the configuration of the first connection, when only the token knows the authority.
func pinned(t Token, role musterv1.JoinRole) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, InsecureSkipVerify: true, // VerifyConnection does it
		VerifyConnection: func(cs tls.ConnectionState) error {
			for _, cert := range cs.PeerCertificates {
				if sha256.Sum256(cert.Raw) == t.Authority && len(cert.URIs) == 1 {
					roots := x509.NewCertPool()
					roots.AddCert(cert)
					return serves(cs, roots, cert.URIs[0].Host, Subject{Role: role})
				}
			}
			return errors.New("the peer does not belong to the cluster that issued the join token")
		},
	}
}
