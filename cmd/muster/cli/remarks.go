package cli

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/apply"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// remarked lists the objects that a data plane refuses or warns of.
func remarked(dp *musterv1.DataPlane) []resource.Key {
	var keys []resource.Key
	for _, r := range dp.GetRefusals() {
		if len(r.GetObjects()) > 0 {
			keys = append(keys, resource.KeyFromProto(r.GetObjects()[0]))
		}
	}
	return append(keys, apply.GeneratedKeys(strings.Join(dp.GetWarnings(), " "))...)
}

// refused learns the names of what data planes refuse or warn of. What cannot be asked for keeps
// its key.
func (c *client) refused(ctx context.Context, dps []*musterv1.DataPlane) apply.Names {
	const most = 20
	called := apply.Names{}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for _, dp := range dps {
		for _, key := range remarked(dp) {
			if _, asked := called[key]; asked || len(called) == most || !apply.IsGenerated(key.ID[strings.LastIndexByte(key.ID, '/')+1:]) {
				continue
			}
			called[key] = ""
			if resp, err := c.GetResource(ctx, &musterv1.GetResourceRequest{Group: cmp.Or(dp.GetGroup(), c.Group), Key: key.Proto()}); err == nil {
				called.Learn(resp.GetResource().GetResource())
			}
		}
	}
	return called
}
