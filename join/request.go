package join

import (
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
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/endpoints"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// callTimeout limits the wait for a server's handshake, so that the next server gets its turn.
	callTimeout = 5 * time.Second
	// answerTimeout limits the whole call, which may wait behind other traffic on a slow link.
	answerTimeout = 15 * time.Second
)

// refusedError is a failure that repeating the request does not fix.
type refusedError struct{ error }

func (e refusedError) Unwrap() error { return e.error }

func isRefusal(err error) bool {
	_, refused := errors.AsType[refusedError](err)
	return refused
}

var errOtherCluster = errors.New("the peer does not belong to the cluster that issued the join token")

// trade gets a certificate for the token.
func (k *Keeper) trade(ctx context.Context) error {
	var trusting *Identity
	if k.traded() {
		trusting = k.Identity() // the CA that the token pins may have been retired since
	}
	err := k.obtain(ctx, &musterv1.JoinRequest{Proof: &musterv1.JoinRequest_Token{Token: k.token.Secret[:]}}, nil, trusting)
	k.newToken = k.newToken && !isRefusal(err)
	return err
}

// Renew gets a new certificate for the one in use. Do not call it while Run runs.
func (k *Keeper) Renew(ctx context.Context) error {
	old := k.Identity()
	if old == nil {
		return errors.New("join: there is no certificate to renew")
	}
	return k.obtain(ctx, &musterv1.JoinRequest{}, old, old)
}

// obtain gets a certificate for a new key and puts it to use. old is the certificate to renew, if any.
// It trusts the CAs of trusting, or if that is nil the one that the token pins.
func (k *Keeper) obtain(ctx context.Context, req *musterv1.JoinRequest, old, trusting *Identity) error {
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
	var config *tls.Config
	if trusting != nil {
		config = trusting.client()
	} else {
		config = pinned(*k.token, k.cfg.Role)
	}
	config.Certificates = nil // the proof is in the request, and an expired certificate would fail the handshake

	var id *Identity
	var resp *musterv1.JoinResponse
	var from peer.Peer
	err = k.ask(ctx, config, old != nil, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		if resp, err = musterv1.NewJoinServiceClient(conn).Join(ctx, req, grpc.Peer(&from)); err != nil {
			return err
		}
		if id, err = issued(resp, key); err != nil {
			return err
		}
		if trusting != nil {
			return k.checkIssued(certificatesIn(trusting.authorities), id, resp.GetCluster())
		}
		return k.checkIssued(k.token.pinnedIn(chainOf(&from)), id, resp.GetCluster())
	})
	if err != nil {
		return fmt.Errorf("join: no certificate: %w", err)
	}
	anew := k.newToken && old == nil
	k.newToken = k.newToken && !anew
	err = k.adopt(id, resp.GetCluster(), &from, anew)
	if old != nil || (err != nil && !isUnsaved(err)) {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.gave = true
	return k.save(k.Identity())
}

// ask calls the servers in turn until one succeeds, or with firstRefusal until one refuses. The next
// ask starts at the server that succeeded, or after the one that refused, whose state may be stale.
func (k *Keeper) ask(ctx context.Context, config *tls.Config, firstRefusal bool, call func(context.Context, grpc.ClientConnInterface) error) error {
	if len(k.Servers()) == 0 {
		return refusedError{errNoServers}
	}
	var failures []error
	refused, foreign := false, 0
	all, first := endpoints.Resolve(ctx, &k.names, k.Servers()), k.next
	for i := range all {
		k.next = (first + i) % len(all)
		server := all[k.next]
		err := k.callAt(ctx, server, config, call)
		if err == nil {
			return nil
		}
		k.next++
		failures = append(failures, fmt.Errorf("%s: %s", server, status.Convert(err).Message()))
		if errors.Is(err, errOtherCluster) {
			foreign++
		}
		refused = refused || slices.Contains([]codes.Code{codes.PermissionDenied, codes.InvalidArgument, codes.AlreadyExists}, status.Code(err))
		if (refused && firstRefusal) || ctx.Err() != nil {
			break
		}
	}
	if refused || (foreign > 0 && foreign == len(all)) {
		return refusedError{errors.Join(failures...)}
	}
	return errors.Join(failures...)
}

// callAt makes one call on a connection of its own.
func (k *Keeper) callAt(ctx context.Context, server endpoints.Endpoint, config *tls.Config, call func(context.Context, grpc.ClientConnInterface) error) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	silent := time.AfterFunc(callTimeout, cancel)
	defer silent.Stop()
	var foreign atomic.Bool // gRPC keeps only the text of a handshake's error
	verify := config.VerifyConnection
	config = config.Clone()
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		silent.Stop()
		err := verify(cs)
		foreign.Store(errors.Is(err, errOtherCluster))
		return err
	}
	conn, err := server.Dial(&k.names, grpc.WithTransportCredentials(credentials.NewTLS(config)))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err = call(ctx, conn); err != nil && foreign.Load() {
		return errOtherCluster
	}
	if status.Code(err) == codes.Canceled {
		return fmt.Errorf("no connection within %s: %w", callTimeout, context.DeadlineExceeded)
	}
	return err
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
			roots := t.pinnedIn(cs.PeerCertificates)
			if len(roots) == 0 {
				return errOtherCluster
			}
			return serves(cs, poolOf(roots), roots[0].URIs[0].Host, Subject{Role: role})
		},
	}
}

// pinnedIn returns those certificates of a chain that are the token's CA.
func (t Token) pinnedIn(chain []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(chain), func(c *x509.Certificate) bool { return sha256.Sum256(c.Raw) != t.Authority || len(c.URIs) != 1 })
}
