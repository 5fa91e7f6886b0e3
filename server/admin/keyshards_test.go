package admin

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// groupWithKeys stores a group of level 5 with enough keys for shards.
func groupWithKeys(t *testing.T) *harness {
	h := newHarness(t)
	h.store.commit(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Name: "g", Level: 5}}})
	cmd := &musterv1.CommitCommand{}
	for i := range 200 {
		key := &structpb.Struct{Fields: map[string]*structpb.Value{"key": structpb.NewStringValue(fmt.Sprintf("key-%032d", i))}}
		c := &musterv1.Consumer{Username: fmt.Sprint("u", i), Plugins: map[string]*structpb.Struct{"key-auth": key}}
		cmd.Changes = append(cmd.Changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: c}}))
	}
	h.stored(cmd)
	return h
}

// Only a group with key_shards keeps its shards through a restore.
func TestRaiseGroup_RecordsKeyShards(t *testing.T) {
	h := groupWithKeys(t)
	h.accept()
	if err := h.svc.RaiseGroup(t.Context(), "g"); err != nil {
		t.Fatal(err)
	}
	if g, _ := h.store.State().Group("g"); !g.View().KeyShards() {
		t.Error("key_shards is not set")
	}
}
