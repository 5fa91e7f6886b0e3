package joinapi

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// Store is the replicated store.
type Store interface {
	Apply(ctx context.Context, cmd *musterv1.Command) (state.Result, error)
	State() *state.State
	// ReadIndex waits until State has everything that was committed before the call.
	ReadIndex(ctx context.Context) error
}

// Config configures a Service. All fields but Audit and Servers are required.
type Config struct {
	Store Store
	// Member reports whether a server is in the cluster.
	Member func(id string) bool
	// Servers returns the members of the cluster, which the holders of certificates learn.
	Servers func() []*musterv1.ClusterServer
	// Audit records that a certificate was signed, or why not.
	Audit func(ctx context.Context, holder, group, detail string, err error)
	// Lifetime is how long certificates are valid.
	Lifetime time.Duration
	Now      func() time.Time
	Logger   *slog.Logger
}

// Service implements JoinService. Its methods may be called concurrently.
type Service struct {
	musterv1.UnimplementedJoinServiceServer
	cfg Config
	// reading holds a token while the leader is asked about an unknown secret, which anybody can send.
	reading chan struct{}
	// signed is reused while the CA stays the same: each signature differs, and would look like a change.
	signed atomic.Pointer[signedAuthority]

	mu sync.Mutex // held from reading one of the following to writing it
	// recorded holds when the last certificate of a holder went into the audit records.
	recorded *lru.Cache[holder, time.Time]
	tallies  *lru.Cache[origin, tally]
}

// signedAuthority is a CA record, ready to sign, with the proof of its trusted CAs.
type signedAuthority struct {
	*join.Authority
	kept  *musterv1.ClusterAuthority
	proof []byte
}

// origin stands for the joins with one token, or for the renewals that go back to it.
type origin struct {
	group, by string
	admitted  int64
}

type holder struct {
	origin
	name string
}

// tally counts the records of an origin in a day.
type tally struct {
	since   time.Time
	records int
}

const (
	// maxRecorded bounds Service.recorded and Service.tallies.
	maxRecorded = 10_000
	// maxDaily bounds a tally: whoever has a token can make up ids.
	maxDaily = 1000
)

// New returns the service.
func New(cfg Config) *Service {
	recorded, _ := lru.New[holder, time.Time](maxRecorded) // fails only for a size below 1
	tallies, _ := lru.New[origin, tally](maxRecorded)
	return &Service{cfg: cfg, reading: make(chan struct{}, 1), recorded: recorded, tallies: tallies}
}

// Join implements JoinService. It is for callers without a certificate: what it does before it has
// seen a token or a certificate is cheap.
func (s *Service) Join(ctx context.Context, req *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
	if s.cfg.Store.State().Authority() == nil {
		return nil, status.Error(codes.FailedPrecondition, "this server does not have the cluster's CA: it has not joined the cluster yet, or uses certificate files")
	}
	signing, err := x509.ParseCertificateRequest(req.GetSigningRequest())
	if err != nil || signing.PublicKeyAlgorithm != x509.ECDSA || signing.CheckSignature() != nil {
		return nil, status.Error(codes.InvalidArgument, "signing_request is not a signed PKCS #10 request for an ECDSA key")
	}
	var to join.Subject
	var by string
	if r := req.GetRenewal(); r != nil {
		to, by, err = s.renewing(ctx, r, req)
	} else {
		to, by, err = s.joining(ctx, req)
	}
	if err != nil {
		s.audit(ctx, to, by, err)
		return nil, err
	}
	if g, found := s.cfg.Store.State().Group(to.Group); found {
		created := g.Meta().GetCreatedAt().AsTime()
		if to.Admitted.Before(created) {
			to.Admitted = created // the clocks of servers differ
		}
		if to.GroupCreated.Before(created) { // a server that lags must not renew it for a deleted group
			to.GroupCreated = created
		}
	}
	if to.Role == musterv1.JoinRole_JOIN_ROLE_SERVER {
		to.Hosts = req.GetHosts()
	}
	authority, err := s.authority() // after the checks, during which the store may have caught up
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	cert, err := authority.Issue(to, signing.PublicKey, s.cfg.Now(), s.cfg.Lifetime)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	s.cfg.Logger.Info("audit", "action", "sign a certificate", "role", join.RoleName(to.Role), "id", to.ID, "group", to.Group, "by", by)
	s.audit(ctx, to, by, nil)
	return &musterv1.JoinResponse{Certificate: cert, Authorities: authority.PEM(), Cluster: s.cluster(authority)}, nil
}

// authority returns the cluster's current CA.
func (s *Service) authority() (_ *signedAuthority, err error) {
	kept := s.cfg.Store.State().Authority()
	if a := s.signed.Load(); a != nil && a.kept == kept {
		return a, nil
	}
	a := &signedAuthority{kept: kept}
	if a.Authority, err = join.LoadAuthority(kept); err != nil {
		return nil, err
	}
	if a.proof, err = a.Proof(); err != nil {
		return nil, err
	}
	s.signed.Store(a)
	return a, nil
}

// cluster describes the cluster, except for the CAs themselves.
func (s *Service) cluster(a *signedAuthority) *musterv1.ClusterInfo {
	info := &musterv1.ClusterInfo{AuthoritiesVersion: a.kept.GetVersion(), AuthoritiesProof: a.proof}
	if s.cfg.Servers != nil {
		info.Servers = s.cfg.Servers()
	}
	return info
}

// Cluster returns what watchers of the cluster receive; nil while this server has no CA.
func (s *Service) Cluster() *musterv1.WatchClusterResponse {
	authority, err := s.authority()
	if err != nil {
		return nil
	}
	info := s.cluster(authority)
	info.Authorities = authority.PEM()
	return &musterv1.WatchClusterResponse{Cluster: info}
}

// audit records the outcome of a request. It leaves out certificates that come far too often, with which
// one token or data plane could push out all other records; the log has each.
func (s *Service) audit(ctx context.Context, to join.Subject, by string, err error) {
	if s.cfg.Audit == nil {
		return
	}
	now, h := s.cfg.Now(), holder{origin: origin{to.Group, by, to.Admitted.UnixNano()}}
	if auth.CheckNodeID(to.ID) == nil {
		h.name = to.Name()
	}
	detail := fmt.Sprintf("for %s, until %s", by, now.Add(s.cfg.Lifetime).UTC().Format(time.RFC3339))
	if err == nil {
		record, last := s.count(h, now)
		if !record {
			return
		}
		if last {
			detail += "; for up to a day, further certificates for its token appear only in the server's log"
		}
	}
	s.cfg.Audit(ctx, h.name, h.group, detail, err)
}

// count reports whether a certificate gets a record, and whether that is its origin's last of the day.
func (s *Service) count(h holder, now time.Time) (record, last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, _ := s.tallies.Get(h.origin)
	if now.Sub(t.since) >= 24*time.Hour {
		t = tally{since: now}
	}
	if at, known := s.recorded.Get(h); t.records == maxDaily || known && now.Sub(at) < min(s.cfg.Lifetime/4, time.Hour) {
		return false, false
	}
	t.records++
	s.tallies.Add(h.origin, t)
	s.recorded.Add(h, now)
	return true, t.records == maxDaily
}

// renewing returns whom the certificate names that a request renews. A refusal is final for the caller, so
// a server that may be behind the leader reports Unavailable instead, except for a revocation.
func (s *Service) renewing(ctx context.Context, r *musterv1.JoinRenewal, req *musterv1.JoinRequest) (to join.Subject, by string, err error) {
	cert, err := join.CheckRenewal(r, req.GetSigningRequest())
	if err == nil {
		to, by, err = s.renewed(cert, req)
	}
	if _, revoked := errors.AsType[*join.RevokedError](err); err != nil && cert != nil && !revoked {
		if behind := s.readIndex(ctx); behind != nil {
			return to, "", status.Errorf(codes.Unavailable, "the certificate cannot be renewed at this server: %v (%v)", err, behind)
		}
		to, by, err = s.renewed(cert, req)
	}
	if err != nil {
		return to, "", status.Errorf(codes.PermissionDenied, "the certificate cannot be renewed: %v", err)
	}
	return to, by, nil
}

// renewed decides on the renewal of a certificate whose key the caller has.
func (s *Service) renewed(cert *x509.Certificate, req *musterv1.JoinRequest) (to join.Subject, by string, err error) {
	st, now := s.cfg.Store.State(), s.cfg.Now()
	authority, err := join.LoadAuthority(st.Authority())
	if err != nil {
		return to, "", err
	}
	expired, at := now.After(cert.NotAfter), now
	if expired {
		at = cert.NotAfter
	}
	if to, err = authority.SubjectOf(cert, at); err != nil {
		return to, "", err
	}
	if to.Role != req.GetRole() || to.ID != req.GetId() {
		return to, "", errors.New("the certificate belongs to another identity")
	}
	if to.Role == musterv1.JoinRole_JOIN_ROLE_SERVER {
		return to, "", errors.New("cluster members renew their own certificates, and other servers cannot get one")
	}
	if _, found := st.Group(to.Group); to.Group != "" && !found {
		return to, "", fmt.Errorf("group %q was deleted", to.Group)
	}
	if err := CheckRevoked(st, cert); err != nil {
		if revoked, ok := errors.AsType[*join.RevokedError](err); ok {
			to = revoked.Holder
		}
		return to, "", err
	}
	switch {
	case !expired:
		return to, "its certificate", nil
	case st.Readmitted(to.Role, to.Group, to.ID, now):
		return to, "its expired certificate, readmitted", nil
	}
	command := "muster certificate readmit " + to.Name()
	if to.Group != "" {
		command += " -g " + to.Group
	}
	return to, "", fmt.Errorf("it expired on %s: run `%s`, or use a valid join token", cert.NotAfter.Format(time.RFC3339), command)
}

// joining returns whom to name in a certificate for a token, and uses the token.
func (s *Service) joining(ctx context.Context, req *musterv1.JoinRequest) (to join.Subject, by string, err error) {
	refused := status.Error(codes.PermissionDenied, "the join token is unknown, used up or expired: muster join-token create")
	hash := sha256.Sum256(req.GetToken())
	token, works := s.cfg.Store.State().JoinToken(hash, s.cfg.Now())
	if !works {
		// Another server may have made it a moment ago.
		if err := s.readIndex(ctx); err != nil {
			return to, "", status.Error(codes.Unavailable, err.Error())
		}
		if token, works = s.cfg.Store.State().JoinToken(hash, s.cfg.Now()); !works {
			return to, "", refused
		}
	}
	to = join.Subject{Role: token.GetRole(), ID: req.GetId(), Group: token.GetGroup(), Admitted: state.AdmittedAt(token)}
	if err := s.check(to, req.GetRole()); err != nil {
		return to, "", err
	}
	if token.Uses != nil {
		_, err := s.cfg.Store.Apply(ctx, &musterv1.Command{
			Author: "muster", Time: timestamppb.New(s.cfg.Now()),
			Command: &musterv1.Command_ChangeJoining{ChangeJoining: &musterv1.ChangeJoiningCommand{
				Change: &musterv1.ChangeJoiningCommand_UseToken{UseToken: hash[:]},
			}},
		})
		if errors.Is(err, state.ErrInvalid) {
			return to, "", refused
		}
		if err != nil {
			return to, "", status.Error(codes.Unavailable, err.Error())
		}
	}
	return to, fmt.Sprintf("token %x of %s", hash[:4], token.GetCreatedBy()), nil
}

// readIndex is the store's, for one caller at a time.
func (s *Service) readIndex(ctx context.Context) error {
	select {
	case s.reading <- struct{}{}:
		defer func() { <-s.reading }()
		return s.cfg.Store.ReadIndex(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// check returns an error for an id that the role does not allow.
func (s *Service) check(to join.Subject, role musterv1.JoinRole) error {
	if role != to.Role {
		return status.Errorf(codes.PermissionDenied, "the join token is for a %s, not for a %s", join.RoleName(to.Role), join.RoleName(role))
	}
	if err := auth.CheckNodeID(to.ID); err != nil {
		return status.Errorf(codes.InvalidArgument, "id %q %v", to.ID, err)
	}
	if to.Role != musterv1.JoinRole_JOIN_ROLE_DATA_PLANE && strings.Contains(to.ID, "/") {
		return status.Errorf(codes.InvalidArgument, "id %q contains a slash", to.ID)
	}
	if s.cfg.Store.State().Revoked().Covering(to.Role, to.Group, to.ID, to.Admitted) != nil {
		return status.Errorf(codes.PermissionDenied, "%s was revoked after the join token was created: muster join-token create", to.Name())
	}
	if to.Role == musterv1.JoinRole_JOIN_ROLE_SERVER && s.cfg.Member(to.ID) {
		return status.Errorf(codes.AlreadyExists, "server %q is already a cluster member: choose another id, or remove it first with muster cluster remove", to.ID)
	}
	return nil
}

// CheckRevoked returns an error for a verified certificate that a state refuses.
func CheckRevoked(st *state.State, cert *x509.Certificate) error {
	return join.CheckRevoked(cert, st.Revoked(), func(idOrName string) (string, time.Time) {
		g, found := st.Group(idOrName)
		if !found {
			return "", time.Time{}
		}
		return g.ID(), g.Meta().GetCreatedAt().AsTime()
	})
}
