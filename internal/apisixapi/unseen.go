package apisixapi

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// checkNoUnseenGuard rejects adc's deletion of an object if it, or one that goes with it, has a guard that
// adc cannot see. adc matches objects by an id that it derives from the name. It deletes one with another id,
// also after its own dump, and creates it again without the guard. The creation may reach another server, so
// only the deletion can be stopped.
func (tx *transaction) checkNoUnseenGuard(ctx context.Context, r *musterv1.Resource) error {
	deleted := []*musterv1.Resource{r}
	if service := r.GetService(); service != nil {
		routes, err := tx.routesOf(ctx, service.GetId(), 0)
		if err != nil {
			return err
		}
		for _, stored := range routes.GetResources() {
			deleted = append(deleted, stored.GetResource())
		}
		for _, u := range service.GetUpstreams() {
			deleted = append(deleted, upstreamResource(u))
		}
	}
	for _, r := range deleted {
		if path := tx.unseenGuard(r); path != "" {
			return fail(http.StatusConflict, "%s %q has %s, which adc cannot see and would omit if it created the object again. To keep it, give the objects their ids "+
				"in the file (adc dump --with-id). To delete it, use `muster delete` or force=true. `muster rollback --to r%d` undoes this sync",
				resource.KindName(resource.KeyOf(r).Kind), idOf(r), path, tx.req.GetSeriesBase())
		}
	}
	return nil
}

// unseenGuard returns the path of a field that restricts an object and that the client cannot send, if there is one.
func (c *call) unseenGuard(r *musterv1.Resource) string {
	guards := []string{
		"listener_ids", "listener_id", "hosts", "path_prefix", "remote_addrs", "plugin_config_id", "sni", "ssl_protocols", "tls.ca", "tls.subject_alt_names",
	}
	if route := r.GetRoute(); route != nil && route.GetStatus() == 0 { // disabled, if it is set
		guards = append(guards, "status")
	}
	scratch := messageOf(proto.CloneOf(r))
	for _, path := range c.unsendable(resource.KeyOf(r).Kind) {
		if slices.Contains(guards, strings.TrimPrefix(path, "upstream.")) && clearField(scratch, path) {
			return path
		}
	}
	return ""
}
