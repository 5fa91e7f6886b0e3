package admin

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/expiry"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
)

// A connected holder has joined again, even if its revocation is dated after its certificate.
func TestDependentSites_AfterARevocation(t *testing.T) {
	const relay = musterv1.JoinRole_JOIN_ROLE_RELAY
	seen := time.Unix(1000, 0)
	st := state.New().WithRevoked(&musterv1.Revocation{Role: relay, Group: "g", Id: "r", At: timestamppb.New(seen.Add(time.Hour))})
	for connected, want := range map[bool]int{true: 1, false: 0} {
		found, err := dependentSites(st, []fleet.Holder{{Role: relay, Group: "g", ID: "r", Connected: connected, LastSeen: seen}}, 24*time.Hour)
		if err != nil || len(found) != want {
			t.Errorf("connected %t: %v, want %d: %v", connected, found, want, err)
		}
	}
}

func TestDependentSites_OfflineIsRevokedByItsAdmission(t *testing.T) {
	const role = musterv1.JoinRole_JOIN_ROLE_DATA_PLANE
	issued := time.Unix(100_000, 0)
	ca, err := join.NewAuthority("muster", issued)
	if err != nil {
		t.Fatal(err)
	}
	old := expiry.Find(ca.PEM())[0]
	st := state.New().WithAuthority(&musterv1.ClusterAuthority{Old: [][]byte{old.Raw}}).WithRevoked(
		&musterv1.Revocation{Group: "g", Since: timestamppb.New(issued.Add(-time.Hour)), At: timestamppb.New(issued.Add(time.Hour))})
	for name, c := range map[string]struct {
		admitted time.Duration
		want     int
	}{"joined again": {time.Hour + 1, 1}, "spared by a restore": {-2 * time.Hour, 1}, "revoked": {0, 0}} {
		cert := expiry.Describe(&x509.Certificate{
			NotBefore: issued, AuthorityKeyId: old.SubjectKeyId, Subject: pkix.Name{SerialNumber: issued.Add(c.admitted).Format(time.RFC3339Nano)},
		})
		found, err := dependentSites(st, []fleet.Holder{{Role: role, Group: "g", ID: "d", LastSeen: issued, Certificate: cert}}, 24*time.Hour)
		if err != nil || len(found) != c.want {
			t.Errorf("%s: %v, want %d: %v", name, found, c.want, err)
		}
	}
}
