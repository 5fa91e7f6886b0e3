package cli

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestPeerAdmin_HasAReachableHost(t *testing.T) {
	for _, c := range [][3]string{
		{"[::]:7443", "a.test:7100", "a.test:7443"},
		{"0.0.0.0:7443", "[2001:db8::1]:7100", "[2001:db8::1]:7443"},
		{"127.0.0.1:7443", "a.test:7100", "127.0.0.1:7443"},
		{"[::]:7443", "a", "[::]:7443"},
		{"", "a.test:7100", ""},
	} {
		if got := peerAdmin(&musterv1.Peer{AdminAddress: c[0], Address: c[1]}); got != c[2] {
			t.Errorf("admin %q, raft %q: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestAPIKey_LastUseIsNoMoreExactThanItIsKnown(t *testing.T) {
	for _, c := range []struct {
		created, now time.Duration // after noon, the hour of the use
		want         string
	}{
		{25 * time.Minute, 26 * time.Minute, "<1h ago"},
		{59 * time.Minute, 61 * time.Minute, "<1h ago"},
		{-time.Hour, 200 * time.Minute, "3h ago"},
	} {
		k := &musterv1.ApiKey{CreatedAt: timestamppb.New(noon.Add(c.created)), UsedAt: timestamppb.New(noon)}
		if got := infoOfKey(k).lastUsed(noon.Add(c.now)); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
