package controller

import (
	"fmt"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// deliveries says of each object of Kubernetes why the connected data planes do not serve it.
func (w *written) deliveries(planes []*musterv1.DataPlane) map[translate.Key]translate.Delivery {
	out := map[translate.Key]translate.Delivery{}
	acknowledged := func(dp *musterv1.DataPlane) uint64 {
		if dp.GetEpoch() != w.epoch {
			return 0
		}
		return dp.GetRevision()
	}
	var slowest *musterv1.DataPlane
	for _, dp := range planes {
		if dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			continue
		}
		if slowest == nil || acknowledged(dp) < acknowledged(slowest) {
			slowest = dp
		}
		for _, refusal := range dp.GetRefusals() {
			for _, key := range refusal.GetObjects() {
				for _, owner := range w.plan.Owners(resource.KeyFromProto(key)) {
					out[owner] = translate.Delivery{Reason: translate.Invalid, Message: fmt.Sprintf("the data plane %s refused it: %s", dp.GetId(), refusal.GetDetail())}
				}
			}
		}
	}
	for owner, revision := range w.revisions {
		switch {
		case w.refused[owner] != "":
			out[owner] = translate.Delivery{Reason: translate.Invalid, Message: "muster refused it: " + w.refused[owner]}
		case out[owner].Reason != "":
		case slowest == nil:
			out[owner] = translate.Delivery{Reason: translate.Pending, Message: "no data plane is connected"}
		case acknowledged(slowest) < revision:
			out[owner] = translate.Delivery{Reason: translate.Pending, Message: fmt.Sprintf("the data plane %s has not acknowledged revision %d", slowest.GetId(), revision)}
		}
	}
	return out
}
