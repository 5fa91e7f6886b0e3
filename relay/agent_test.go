package relay

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestAgent_ConfigurationThatItCannotUseIsARefusal(t *testing.T) {
	c := newCentre(t)
	c.group("g", nil)
	guard := func(realm string) {
		t.Helper()
		config := &structpb.Struct{Fields: map[string]*structpb.Value{"realm": structpb.NewStringValue(realm)}}
		rule := &musterv1.GlobalRule{Id: "signed", Plugins: map[string]*structpb.Struct{"hmac-auth": config}}
		if _, err := c.srv.Admin().Commit(c.as(), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{
			{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: rule}}}},
		}}); err != nil {
			t.Fatal(err)
		}
	}
	r := newRelay(t, "agent", []string{c.addr()}, func(cfg *Config) {
		cfg.OnSecret = func(_ string, secret []byte) error {
			if bytes.Contains(secret, []byte("too-new")) {
				return errors.New("unknown field")
			}
			return nil
		}
	})
	shown := func(id string, state musterv1.DataPlaneState) {
		t.Helper()
		testwait.Until(t, id+" is "+state.String(), func() bool {
			return slices.ContainsFunc(c.planes("g").GetDataPlanes(), func(p *musterv1.DataPlane) bool {
				explained := slices.ContainsFunc(p.GetRefusals(), func(r *musterv1.Refusal) bool {
					return strings.Contains(r.GetDetail(), "unknown field") && len(r.GetObjects()) > 0 && r.GetObjects()[0].GetId() == "signed"
				})
				return p.GetId() == id && p.GetState() == state && explained == (state == musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED)
			})
		})
	}
	guard("known")
	newPlane(t, "early", "g", []string{r.addr()})
	shown("early", musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED)

	guard("too-new")
	shown("early", musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED)
	newPlane(t, "late", "g", []string{r.addr()})
	shown("late", musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED)

	guard("known")
	shown("early", musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED)
	shown("late", musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED)
}
