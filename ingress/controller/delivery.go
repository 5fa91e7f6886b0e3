package controller

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// fleet is what the connected data planes have acknowledged or refused.
type fleet struct {
	// err says why that is not known.
	err error
	// slowest has acknowledged the lowest revision. It is nil if none is connected.
	slowest      *musterv1.DataPlane
	acknowledged uint64
	refused      map[translate.Key]string
}

func (r *reporter) readFleet(ctx context.Context) fleet {
	if r.last.err != nil {
		return fleet{err: r.last.err}
	}
	list, err := musterv1.NewFleetServiceClient(r.cfg.Admin).ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: r.cfg.Group})
	if err != nil {
		return fleet{err: fmt.Errorf("list the data planes: %w", err)}
	}
	f := fleet{refused: map[translate.Key]string{}}
	for _, dp := range list.GetDataPlanes() {
		if dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			continue
		}
		acknowledged := dp.GetRevision()
		if dp.GetEpoch() != r.last.epoch {
			acknowledged = 0
		}
		if f.slowest == nil || acknowledged < f.acknowledged {
			f.slowest, f.acknowledged = dp, acknowledged
		}
		for _, refusal := range dp.GetRefusals() {
			for _, key := range refusal.GetObjects() {
				for _, owner := range r.owners(resource.KeyFromProto(key)) {
					f.refused[owner] = fmt.Sprintf("the data plane %s refused it: %s", dp.GetId(), refusal.GetDetail())
				}
			}
		}
	}
	return f
}

// concernsAll reports whether the status of objects that were not pending may have changed.
func (f fleet) concernsAll(before fleet) bool {
	return (f.err == nil) != (before.err == nil) || (f.slowest == nil) != (before.slowest == nil) || f.acknowledged < before.acknowledged
}

// delivery says why the data planes do not serve an object, which a revision last changed. refused is
// what the server did not take of it.
func (f fleet) delivery(key translate.Key, revision uint64, refused string) translate.Delivery {
	switch {
	case refused != "":
		return translate.Delivery{Reason: translate.Invalid, Message: "muster refused it: " + refused}
	case f.refused[key] != "":
		return translate.Delivery{Reason: translate.Invalid, Message: f.refused[key]}
	case revision == 0: // nothing is made of it
	case f.slowest == nil:
		return translate.Delivery{Reason: translate.Pending, Message: "no data plane is connected"}
	case f.acknowledged < revision:
		return translate.Delivery{Reason: translate.Pending, Message: fmt.Sprintf("the data plane %s has not acknowledged revision %d", f.slowest.GetId(), revision)}
	}
	return translate.Delivery{}
}
