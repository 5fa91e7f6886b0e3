package admin

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/xds"
)

// groupWithShards stores a group of level 5 with enough keys for shards, and with ssls that have the client settings.
func groupWithShards(t *testing.T, ssls int, client *musterv1.SslClient) *harness {
	h := newHarness(t)
	h.store.commit(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Name: "g", Level: 5}}})
	cmd := &musterv1.CommitCommand{}
	for i := range 200 {
		key := &structpb.Struct{Fields: map[string]*structpb.Value{"key": structpb.NewStringValue(fmt.Sprintf("key-%032d", i))}}
		c := &musterv1.Consumer{Username: fmt.Sprint("u", i), Plugins: map[string]*structpb.Struct{"key-auth": key}}
		cmd.Changes = append(cmd.Changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: c}}))
	}
	for i := range ssls {
		s := &musterv1.Ssl{Id: fmt.Sprint("c", i), Snis: []string{fmt.Sprintf("c%d.example.com", i)}, Client: client}
		cmd.Changes = append(cmd.Changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: s}}))
	}
	h.stored(cmd)
	return h
}

// Only a group with key_shards keeps its shards through a restore.
func TestUpdateGroup_RaiseRecordsKeyShards(t *testing.T) {
	h := groupWithShards(t, 0, nil)
	if _, err := h.setLevel(6, false); err != nil {
		t.Fatal(err)
	}
	if g, _ := h.store.State().Group("g"); !g.View().KeyShards() {
		t.Error("key_shards is not set")
	}
}

func TestUpdateGroup_RefusesALevelWhoseShardsMakeAListenerTooLarge(t *testing.T) {
	testmode.SkipIfShort(t)
	_, err := groupWithShards(t, 1300, &musterv1.SslClient{Ca: "ca"}).setLevel(6, true)
	wantText(t, err, "Listener https", "data planes accept at most")
}

func TestUpdateGroup_RefusesALevelThatIsTooLargeForSeparateSSLs(t *testing.T) {
	testmode.SkipIfShort(t)
	for _, c := range []struct {
		envoy          string
		ssls           int
		force, refused bool
	}{
		{"envoy/1.37.0", 1300, false, true},
		{"envoy/1.37.0", 1300, true, false},
		{"envoy/1.37.0", 1000, false, false},
		{"envoy/1.40.0", 1300, false, false},
	} {
		h := groupWithShards(t, c.ssls, nil)
		h.fleet.Published("g", fleet.Version{Epoch: 1})
		h.fleet.Connected(&xds.Stream{ID: 1, Group: "g", Node: "edge-1", UserAgent: c.envoy})
		if _, err := h.setLevel(6, c.force); c.refused {
			wantText(t, err, "edge-1", "too large")
		} else if err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
