package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// withdrawalWarnings warns at each changed field that Envoy checks only when a
// connection is opened, and says how long such connections last. It calls planes only if there is such a change.
func withdrawalWarnings(g *state.Group, changes []*musterv1.Change, planes func() []*musterv1.DataPlane) (warnings []*musterv1.Warning) {
	envoys := sync.OnceValue(func() []string { return checkingOnConnect(planes()) })
	for i, c := range changes {
		put := c.GetPut()
		if put.GetSsl() == nil && put.GetStreamRoute() == nil && !servesStreams(g, put.GetService()) {
			continue
		}
		before, found := g.View().Get(resource.KeyOf(put))
		if !found {
			continue
		}
		field, drains := checkedOnConnect(g, changes, before.Resource, put)
		if field == "" || len(envoys()) == 0 {
			continue
		}
		howLong := "for as long as the client uses them"
		if drains {
			howLong = "until Envoy's drain time ends, by default 60 s under an agent and 10 minutes otherwise"
		}
		warnings = append(warnings, &musterv1.Warning{
			Field:   putPath(i, resource.KeyOf(put)) + "." + field,
			Message: fmt.Sprintf("does not apply to open connections at %s: they last %s", some(envoys()), howLong),
			Hint:    "to end them now, restart these data planes; see " + manual.URL("docs/reference/draining.md"),
		})
	}
	return warnings
}

// servesStreams reports whether a service, which may be nil, may have open connections of stream routes.
func servesStreams(g *state.Group, s *musterv1.Service) bool {
	if s == nil {
		return false
	}
	for range g.View().StreamRoutesOf(s.GetId()) {
		return true
	}
	return s.GetType() == "stream"
}

// checkedOnConnect returns the field of a per-connection guard that may now admit fewer clients, or "", and
// whether the change makes Envoy drain the connections.
func checkedOnConnect(g *state.Group, changes []*musterv1.Change, before, after *musterv1.Resource) (field string, drains bool) {
	if was, is := before.GetSsl().GetClient(), after.GetSsl().GetClient(); is != nil && !sameHandshake(was, is) {
		if was != nil {
			return "client", true
		}
		for range g.View().All(musterv1.Kind_KIND_STREAM_ROUTE) { // HTTP requests are refused at once
			return "client", true
		}
	}
	was, is := before.GetStreamRoute(), after.GetStreamRoute()
	if is.GetRemoteAddr() != "" && is.GetRemoteAddr() != was.GetRemoteAddr() {
		return "remote_addr", true
	}
	if was, is := restrictionOf(g, nil, before), restrictionOf(g, changes, after); is != nil && !proto.Equal(was, is) {
		return "plugins." + ipRestriction, was == nil
	}
	return "", false
}

// sameHandshake reports whether two settings verify clients alike.
func sameHandshake(was, is *musterv1.SslClient) bool {
	return was != nil && proto.Equal(&musterv1.SslClient{Ca: was.GetCa(), Depth: was.Depth}, &musterv1.SslClient{Ca: is.GetCa(), Depth: is.Depth})
}

const ipRestriction = "ip-restriction"

// restrictionOf returns the ip-restriction that applies to a service or stream route after the changes.
func restrictionOf(g *state.Group, changes []*musterv1.Change, r *musterv1.Resource) *structpb.Struct {
	service := r.GetService()
	if id := r.GetStreamRoute().GetServiceId(); id != "" {
		if i := slices.IndexFunc(changes, func(c *musterv1.Change) bool { return c.GetPut().GetService().GetId() == id }); i >= 0 {
			service = changes[i].GetPut().GetService()
		} else if e, found := g.View().Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}); found {
			service = e.Resource.GetService()
		}
	}
	return cmp.Or(r.GetStreamRoute().GetPlugins()[ipRestriction], service.GetPlugins()[ipRestriction])
}

// checkingOnConnect returns the ids of the connected data planes that do not check open connections again.
func checkingOnConnect(planes []*musterv1.DataPlane) (envoys []string) {
	for _, dp := range planes {
		switch {
		case dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE || strings.HasPrefix(dp.GetUserAgent(), "gRPC"):
		case !strings.HasPrefix(dp.GetUserAgent(), wire.GatewayAgent):
			envoys = append(envoys, dp.GetId())
		}
	}
	return envoys
}

// some lists the first few names and counts the others.
func some(names []string) string {
	const few = 5
	if more := len(names) - few; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), more)
	}
	return strings.Join(names, ", ")
}
