package server

import (
	"errors"
	"net"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestConfig_HostsReportsAFailedListing(t *testing.T) {
	cfg := Config{AdminAddr: ":7443", Hosts: []string{"a.test", "0:0::2"}}
	denied := errors.New("denied")
	hosts, err := cfg.hosts(func() ([]net.Addr, error) { return nil, denied })
	if !errors.Is(err, denied) || !slices.Contains(hosts, "a.test") || !slices.Contains(hosts, "::2") {
		t.Errorf("got %v, %v", hosts, err)
	}
}

func TestRotateAuthority_RetryStartsNoSecondRotation(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.Insecure = false
	n := start(t, cfg)
	eventually(t, "the cluster has a CA", func() bool { return n.srv.State().Authority() != nil })
	_, authorities := join.Files(filepath.Join(cfg.DataDir, "tls"))
	creds, err := credentials.NewClientTLSFromFile(authorities, "")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient(n.srv.AdminAddr().String(), grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	client := musterv1.NewAuthorityServiceClient(conn)
	for range 2 {
		resp, err := client.RotateAuthority(n.ctx(), &musterv1.RotateAuthorityRequest{RequestId: "first"})
		if err != nil || len(resp.GetStatus().GetAuthorities()) != 2 {
			t.Fatalf("got %v, %v", resp, err)
		}
	}
	if _, err := client.RotateAuthority(n.ctx(), &musterv1.RotateAuthorityRequest{RequestId: "second"}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("another rotation: %v", err)
	}
}
