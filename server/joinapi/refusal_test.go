package joinapi_test

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/joinapi"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func signingRequest(key crypto.Signer) []byte {
	return must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key))
}

// faultyStore is a store whose reads and writes can fail.
type faultyStore struct {
	*store
	readErr, applyErr error
}

func (s faultyStore) ReadIndex(context.Context) error { return s.readErr }

func (s faultyStore) Apply(ctx context.Context, cmd *musterv1.Command) (state.Result, error) {
	if s.applyErr != nil {
		return state.Result{}, s.applyErr
	}
	return s.store.Apply(ctx, cmd)
}

// attempt is a valid request that a test case changes before it is sent.
type attempt struct {
	*cluster
	t     *testing.T
	store faultyStore
	now   time.Time
	req   *musterv1.JoinRequest
}

func (a *attempt) withToken(role musterv1.JoinRole, id string, uses *uint32) {
	secret := must(join.ParseToken(a.token(a.t, role, uses))).Secret
	a.req = &musterv1.JoinRequest{Role: role, Id: id, SigningRequest: signingRequest(newKey()), Proof: &musterv1.JoinRequest_Token{Token: secret[:]}}
}

func (a *attempt) renewing(ca *join.Authority, s join.Subject) {
	key, request := newKey(), signingRequest(newKey())
	s.Admitted = time.Now()
	cert, _ := pem.Decode(must(ca.Issue(s, key.Public(), time.Now(), time.Hour)))
	digest := sha256.Sum256(append([]byte("muster renewal"), request...))
	a.req = &musterv1.JoinRequest{Role: s.Role, Id: s.ID, SigningRequest: request, Proof: &musterv1.JoinRequest_Renewal{
		Renewal: &musterv1.JoinRenewal{Certificate: cert.Bytes, Signature: must(ecdsa.SignASN1(rand.Reader, key, digest[:]))},
	}}
}

func (a *attempt) apply(cmd *musterv1.Command) {
	cmd.Time = timestamppb.New(time.Now().Add(time.Second))
	must(a.Apply(a.t.Context(), cmd))
}

func (a *attempt) revoke() {
	a.apply(&musterv1.Command{Command: &musterv1.Command_RevokeCertificates{RevokeCertificates: &musterv1.Revocation{Role: dataPlane, Group: "g", Id: "x"}}})
}

// readmit lets the certificate expire, and readmits a holder for an hour from then on.
func (a *attempt) readmit(role musterv1.JoinRole, group, id string) {
	a.now = a.now.Add(2 * time.Hour)
	a.apply(&musterv1.Command{Command: &musterv1.Command_Readmit{Readmit: &musterv1.Readmission{
		Role: role, Group: group, Id: id, Until: timestamppb.New(a.now.Add(time.Hour)),
	}}})
}

func (a *attempt) deleteGroup() {
	a.apply(&musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "g"}}})
}

func (a *attempt) send() (*musterv1.JoinResponse, error) {
	return joinapi.New(joinapi.Config{
		Store: a.store, Member: func(id string) bool { return id == "a" }, Lifetime: time.Hour,
		Now: func() time.Time { return a.now }, Logger: slog.New(slog.DiscardHandler),
	}).Join(a.t.Context(), a.req)
}

type refusal struct {
	name   string
	change func(*attempt)
	want   codes.Code
}

func testRefusals(t *testing.T, prepare func(*attempt), cases []refusal) {
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			a := &attempt{cluster: newCluster(t), t: t, now: time.Now()}
			a.store.store = a.cluster.store
			prepare(a)
			c.change(a)
			if resp, err := a.send(); status.Code(err) != c.want || (resp != nil) != (c.want == codes.OK) {
				t.Errorf("got %v, want %s", err, c.want)
			}
		})
	}
}

func TestJoin_WithToken(t *testing.T) {
	down := errors.New("no leader")
	testRefusals(t, func(a *attempt) { a.withToken(dataPlane, "x", proto.Uint32(1)) }, []refusal{
		{"valid", func(*attempt) {}, codes.OK},
		{"cluster without CA", func(a *attempt) { a.st = state.New() }, codes.FailedPrecondition},
		{"invalid CA", func(a *attempt) { a.st.Authority().Key = nil }, codes.Internal},
		{"no signing request", func(a *attempt) { a.req.SigningRequest = nil }, codes.InvalidArgument},
		{"signing request with a wrong signature", func(a *attempt) { a.req.SigningRequest[len(a.req.SigningRequest)-1] ^= 1 }, codes.InvalidArgument},
		{"Ed25519 key", func(a *attempt) {
			a.req.SigningRequest = signingRequest(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
		}, codes.InvalidArgument},
		{"no token", func(a *attempt) { a.req.Proof = nil }, codes.PermissionDenied},
		{"unknown token", func(a *attempt) { a.req.GetToken()[0] ^= 1 }, codes.PermissionDenied},
		{"unknown token without a leader", func(a *attempt) { a.req.Proof, a.store.readErr = nil, down }, codes.Unavailable},
		{"expired token", func(a *attempt) { a.withToken(dataPlane, "x", nil); a.now = a.now.Add(2 * time.Hour) }, codes.PermissionDenied},
		{"used token", func(a *attempt) { must(a.send()) }, codes.PermissionDenied},
		{"token used at another server meanwhile", func(a *attempt) { a.store.applyErr = state.ErrInvalid }, codes.PermissionDenied},
		{"use of the token cannot be recorded", func(a *attempt) { a.store.applyErr = down }, codes.Unavailable},
		{"token of a deleted group", (*attempt).deleteGroup, codes.PermissionDenied},
		{"another role", func(a *attempt) { a.req.Role = relay }, codes.PermissionDenied},
		{"revoked after the token was created", (*attempt).revoke, codes.PermissionDenied},
		{"created after a revocation whose time is in the future", func(a *attempt) {
			a.revoke()
			token, _ := a.st.JoinToken(sha256.Sum256(a.req.GetToken()), a.now)
			token.AdmittedAt = timestamppb.New(a.st.Revoked().All()[0].GetAt().AsTime().Add(time.Nanosecond))
		}, codes.OK},
		{"invalid id", func(a *attempt) { a.req.Id = "x y" }, codes.InvalidArgument},
		{"data plane id with a slash", func(a *attempt) { a.req.Id = "x/y" }, codes.OK},
		{"relay id that adds a group", func(a *attempt) { a.withToken(relay, "r/group/h", nil) }, codes.InvalidArgument},
		{"new server", func(a *attempt) { a.withToken(server, "b", nil) }, codes.OK},
		{"id of a member", func(a *attempt) { a.withToken(server, "a", nil) }, codes.AlreadyExists},
		{"invalid host name", func(a *attempt) { a.withToken(server, "b", nil); a.req.Hosts = []string{"é.example"} }, codes.InvalidArgument},
	})
}

func TestJoin_Renewal(t *testing.T) {
	holder := join.Subject{Role: dataPlane, ID: "x", Group: "g"}
	testRefusals(t, func(a *attempt) { a.renewing(a.authority, holder) }, []refusal{
		{"valid", func(*attempt) {}, codes.OK},
		{"relay of all groups", func(a *attempt) { a.renewing(a.authority, join.Subject{Role: relay, ID: "r"}) }, codes.OK},
		{"no signature", func(a *attempt) { a.req.GetRenewal().Signature = nil }, codes.PermissionDenied},
		{"signature replayed for another key", func(a *attempt) { a.req.SigningRequest = signingRequest(newKey()) }, codes.PermissionDenied},
		{"another CA", func(a *attempt) { a.renewing(must(join.NewAuthority("example.com", a.now)), holder) }, codes.PermissionDenied},
		{"expired", func(a *attempt) { a.now = a.now.Add(2 * time.Hour) }, codes.PermissionDenied},
		{"another id", func(a *attempt) { a.req.Id = "y" }, codes.PermissionDenied},
		{"another role", func(a *attempt) { a.req.Role = relay }, codes.PermissionDenied},
		// A removed server still has its certificate.
		{"server", func(a *attempt) { a.renewing(a.authority, join.Subject{Role: server, ID: "b"}) }, codes.PermissionDenied},
		{"revoked", (*attempt).revoke, codes.PermissionDenied},
		{"group deleted", (*attempt).deleteGroup, codes.PermissionDenied},
		{"group deleted and created again", func(a *attempt) {
			a.deleteGroup()
			a.apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}})
		}, codes.PermissionDenied},
	})
}

func TestJoin_Readmission(t *testing.T) {
	holder := join.Subject{Role: dataPlane, ID: "x", Group: "g"}
	itself := func(a *attempt) { a.readmit(dataPlane, "g", "x") }
	all := func(a *attempt) { a.readmit(0, "g", "") }
	noLeader := errors.New("no leader")
	testRefusals(t, func(a *attempt) { a.renewing(a.authority, holder) }, []refusal{
		{"of the holder", itself, codes.OK},
		{"of the group", all, codes.OK},
		{"of another holder", func(a *attempt) { a.readmit(dataPlane, "g", "y") }, codes.PermissionDenied},
		{"of a relay with the same id", func(a *attempt) { a.readmit(relay, "", "x") }, codes.PermissionDenied},
		{"ended", func(a *attempt) { itself(a); a.now = a.now.Add(time.Hour) }, codes.PermissionDenied},
		{"without the key", func(a *attempt) { itself(a); a.req.SigningRequest = signingRequest(newKey()) }, codes.PermissionDenied},
		{"another CA", func(a *attempt) { a.renewing(must(join.NewAuthority("example.com", a.now)), holder); itself(a) }, codes.PermissionDenied},
		{"revoked before", func(a *attempt) { a.revoke(); itself(a) }, codes.PermissionDenied},
		{"revoked after", func(a *attempt) { all(a); a.revoke() }, codes.PermissionDenied},
		{"of a later group with the same id", func(a *attempt) {
			a.deleteGroup()
			a.apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}})
			all(a)
		}, codes.PermissionDenied},
		{"of a shared relay", func(a *attempt) {
			a.renewing(a.authority, join.Subject{Role: relay, ID: "r"})
			a.readmit(relay, "", "r")
		}, codes.OK},
		{"of a shared relay with the id of a group's relay", func(a *attempt) {
			a.renewing(a.authority, join.Subject{Role: relay, ID: "r", Group: "g"})
			a.readmit(relay, "", "r")
		}, codes.PermissionDenied},
		{"of a shared relay by a group", func(a *attempt) {
			a.renewing(a.authority, join.Subject{Role: relay, ID: "r"})
			a.readmit(relay, "g", "r")
			all(a)
		}, codes.PermissionDenied},
		{"unknown to a server that may be behind", func(a *attempt) { a.now, a.store.readErr = a.now.Add(2*time.Hour), noLeader }, codes.Unavailable},
		{"revoked at a server that may be behind", func(a *attempt) { a.revoke(); a.store.readErr = noLeader }, codes.PermissionDenied},
	})
}
