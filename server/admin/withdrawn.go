package admin

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// withdrawalWarnings warns at each changed field that Envoy and gateways below level 4 check only when a
// connection is opened. It calls planes only if there is such a change.
func withdrawalWarnings(g *state.Group, changes []*musterv1.Change, planes func() []*musterv1.DataPlane) (warnings []*musterv1.Warning) {
	var who string
	for i, c := range changes {
		put := c.GetPut()
		if put.GetSsl() == nil && put.GetStreamRoute() == nil && put.GetService().GetType() != "stream" {
			continue
		}
		before, found := g.View().Get(resource.KeyOf(put))
		if !found {
			continue
		}
		field := checkedOnConnect(before.Resource, put)
		if field != "" && who == "" {
			if who = keepingConnections(planes()); who == "" {
				return nil
			}
		}
		if field != "" {
			warnings = append(warnings, &musterv1.Warning{
				Field:   putPath(i, resource.KeyOf(put)) + "." + field,
				Message: fmt.Sprintf("does not apply to open connections at %s: they last for as long as the client uses them", who),
				Hint:    "to end them, restart these data planes; see docs/draining.md",
			})
		}
	}
	return warnings
}

// checkedOnConnect returns the field of an existing per-connection guard that differs, or "".
func checkedOnConnect(before, after *musterv1.Resource) string {
	const plugin = "ip-restriction"
	was, is := before.GetSsl().GetClient(), after.GetSsl().GetClient()
	switch {
	case was != nil && is != nil && !proto.Equal(was, is):
		return "client"
	case slices.ContainsFunc([][2]*structpb.Struct{
		{before.GetStreamRoute().GetPlugins()[plugin], after.GetStreamRoute().GetPlugins()[plugin]},
		{before.GetService().GetPlugins()[plugin], after.GetService().GetPlugins()[plugin]},
	}, func(p [2]*structpb.Struct) bool { return p[0] != nil && p[1] != nil && !proto.Equal(p[0], p[1]) }):
		return "plugins." + plugin
	}
	return ""
}

// keepingConnections names the connected data planes that do not check open connections again.
func keepingConnections(planes []*musterv1.DataPlane) string {
	var ids []string
	for _, dp := range planes {
		if level.Level(dp.GetLevel()) < level.Fourth && dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			ids = append(ids, dp.GetId())
		}
	}
	return some(ids)
}
