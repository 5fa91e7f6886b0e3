package apisixapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// This file rejects the writes by which a tool would remove a guard that it cannot see, where keeping a field
// cannot prevent that.

// checkPut rejects a tool's PUT of r, which has its kept fields, in place of old, which may be nil.
func (tx *transaction) checkPut(ctx context.Context, r, old *musterv1.Resource, sent object) error {
	switch {
	case tx.tool.isADC() && disabled(old) && !disabled(r): // it always sends status 1
		return tx.conflict("%s is disabled, which adc cannot see. Enable it with PATCH, or delete it", resource.KeyOf(old))
	case tx.tool != a7:
		return nil
	case old == nil:
		return tx.checkNamesakes(ctx, r)
	case tx.r.PathValue("id") == "" || sent["id"] != nil: // `a7 config sync`
		return nil
	}
	// `a7 KIND update` with flags sends only those. A file without an id looks the same.
	for _, name := range []string{"plugins", "hosts", "methods", "remote_addr", "sni"} {
		fd := fieldOf(messageOf(r), name)
		if _, isSent := sent[name]; !isSent && fd != nil && messageOf(old).Has(fd) && !messageOf(r).Has(fd) {
			return invalid("this update would remove the %s of %s, because a7 sends only what it is given. Use `update -f` with the whole object; to remove the field, set it to null there",
				name, resource.KeyOf(old))
		}
	}
	return nil
}

// checkNamesakes rejects a7's creation of a service or route that replaces a guarded one under another id.
// a7 creates before it deletes, so the deletion would be too late.
func (tx *transaction) checkNamesakes(ctx context.Context, r *musterv1.Resource) error {
	name, service := text(r, "name"), r.GetRoute().GetServiceId()
	if name == "" || r.GetService() == nil && service == "" {
		return nil
	}
	resp, err := tx.admin.ListResources(ctx, &musterv1.ListResourcesRequest{
		Group: tx.group, Kinds: []musterv1.Kind{resource.KeyOf(r).Kind}, Parent: service,
		Search: fmt.Sprintf("%.60s", name), // a search has at most 256 bytes
	})
	for _, stored := range resp.GetResources() {
		if err == nil && text(stored.GetResource(), "name") == name {
			err = tx.checkNoUnseenGuard(ctx, stored.GetResource(), "Give the object its old id, or another name")
		}
	}
	return err
}

// checkDelete rejects adc's deletion of a guarded object. adc derives ids from names. It deletes an object with
// another id, also after its own dump, and creates it again. The creation may reach another server, so only the
// deletion can be stopped.
func (tx *transaction) checkDelete(ctx context.Context, r *musterv1.Resource) error {
	if !tx.tool.isADC() {
		return nil
	}
	return tx.checkNoUnseenGuard(ctx, r, "To keep it, give the objects their ids in the file (adc dump --with-id). To delete it, use `muster delete` or force=true")
}

// checkNoUnseenGuard fails if r, or an object that belongs to it, has a guard that the client cannot send.
func (tx *transaction) checkNoUnseenGuard(ctx context.Context, r *musterv1.Resource, advice string) error {
	all := []*musterv1.Resource{r}
	if service := r.GetService(); service != nil {
		routes, err := tx.routesOf(ctx, service.GetId(), 0)
		if err != nil {
			return err
		}
		for _, stored := range routes.GetResources() {
			all = append(all, stored.GetResource())
		}
		for _, u := range service.GetUpstreams() {
			all = append(all, upstreamResource(u))
		}
	}
	for _, r := range all {
		if guard := tx.unseenGuard(r); guard != "" {
			return tx.conflict("%s has %s, which this tool cannot see and would omit from a replacement. %s", resource.KeyOf(r), guard, advice)
		}
	}
	return nil
}

// unseenGuard names a field that restricts an object and that the client cannot send, if there is one.
func (c *call) unseenGuard(r *musterv1.Resource) string {
	guards := []string{
		"listener_ids", "listener_id", "hosts", "path_prefix", "remote_addrs", "vars", "plugin_config_id", "sni", "ssl_protocols", "tls.ca", "tls.subject_alt_names",
	}
	scratch := messageOf(proto.CloneOf(r))
	for _, path := range c.unsendable(resource.KeyOf(r).Kind) {
		if slices.Contains(guards, strings.TrimPrefix(path, "upstream.")) && clearField(scratch, path) {
			return path
		}
	}
	if disabled(r) {
		return "status 0"
	}
	return ""
}

func disabled(r *musterv1.Resource) bool {
	route, ssl := r.GetRoute(), r.GetSsl()
	return route != nil && route.Status != nil && route.GetStatus() == 0 || ssl != nil && ssl.Status != nil && ssl.GetStatus() == 0
}

// conflict is an error that stops a sync halfway.
func (tx *transaction) conflict(format string, args ...any) error {
	return fail(http.StatusConflict, format+". `muster rollback --to r%d` undoes what this sync has changed", append(args, tx.req.GetSeriesBase())...)
}
