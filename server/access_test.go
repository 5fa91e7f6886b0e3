package server

import (
	"context"
	"crypto/sha256"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// as is a call with another API key.
func (n *node) as(key string) context.Context {
	return metadata.NewOutgoingContext(n.ctx(), metadata.Pairs("x-api-key", key))
}

func TestAPIKeys_WorkAtEveryServerAndWhileCutOff(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	c.nodes[0].group("shop")
	c.nodes[0].group("pay")
	access := musterv1.NewAccessServiceClient(c.nodes[1].conn)
	hash := sha256.Sum256([]byte("shop-key"))
	if _, err := access.CreateApiKey(c.nodes[1].ctx(), &musterv1.CreateApiKeyRequest{Key: &musterv1.ApiKey{
		Name: "ci", Sha256: hash[:], Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{"shop"}},
	}}); err != nil {
		t.Fatal(err)
	}
	for i, n := range c.nodes {
		testwait.Until(t, "the server knows the key", func() bool {
			resp, err := n.admin.ListGroups(n.as("shop-key"), &musterv1.ListGroupsRequest{Stale: true})
			return err == nil && len(resp.GetGroups()) == 1
		})
		if _, err := n.admin.Commit(n.as("shop-key"), &musterv1.CommitRequest{Group: "shop", Changes: []*musterv1.Change{put(serviceOf("s", int32(1000+i)))}}); err != nil {
			t.Errorf("server %d: %v", i, err)
		}
		// The leader trusts the server that forwards a write, so that one must not.
		if _, err := n.admin.Commit(n.as("shop-key"), &musterv1.CommitRequest{Group: "pay", Changes: []*musterv1.Change{put(serviceOf("s", 1000))}}); status.Code(err) != codes.NotFound {
			t.Errorf("server %d commits to another group: %v", i, err)
		}
	}
	if err := c.nodes[0].srv.admin.KeysUsed(t.Context(), c.nodes[0].srv.auth.TakeUsed()); err != nil {
		t.Fatal(err)
	}
	if resp, err := access.ListApiKeys(c.nodes[1].ctx(), &musterv1.ListApiKeysRequest{}); err != nil || len(resp.GetKeys()) != 1 || resp.GetKeys()[0].GetUsedAt() == nil || len(resp.GetFileKeys()) != 1 {
		t.Errorf("%v, %v", resp, err)
	}
	for _, n := range c.nodes[:2] {
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
	}
	n := c.nodes[2]
	if resp, err := n.admin.ListGroups(n.as("shop-key"), &musterv1.ListGroupsRequest{Stale: true}); err != nil || len(resp.GetGroups()) != 1 {
		t.Errorf("cut off: %v, %v", resp, err)
	}
	// After a restart without a quorum, the key is only in the log.
	if err := n.stop(); err != nil {
		t.Fatal(err)
	}
	n = startUnready(t, c.cfgs[2])
	if _, err := n.admin.ListGroups(n.as("shop-key"), &musterv1.ListGroupsRequest{Stale: true}); err != nil {
		t.Errorf("restarted: %v", err)
	}
}
