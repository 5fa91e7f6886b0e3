package auth

import (
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestReserved_AControllerMayOnlyAcceptItsUpgrade(t *testing.T) {
	for _, c := range []struct {
		kind    string
		labels  map[string]string
		allowed bool
	}{
		{state.TypeIngressController, map[string]string{"env": "prod", "muster/accept-upgrade": "0.8"}, true},
		{state.TypeIngressController, map[string]string{"env": "dev", "muster/accept-upgrade": "0.8"}, false},
		{state.TypeIngressController, map[string]string{"muster/accept-upgrade": "0.8"}, false},
		{"", map[string]string{"env": "prod", "muster/accept-upgrade": "0.8"}, false},
	} {
		request := &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "edge", Labels: c.labels}, UpdateMask: []string{"labels"}}
		why := reserved(request, &musterv1.Group{Id: "edge", Type: c.kind, Labels: map[string]string{"env": "prod"}})
		if (why == "") != c.allowed {
			t.Errorf("the labels %v of a group of type %q: refused with %q", c.labels, c.kind, why)
		}
	}
}
