package apisixapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// This file rejects the writes by which a tool would remove a guard that it cannot see, where keeping a field
// cannot prevent that.

// checkPut rejects a tool's PUT of r, which has its kept fields, in place of old, which may be nil.
func (tx *transaction) checkPut(ctx context.Context, r, old *musterv1.Resource, sent object) error {
	alwaysEnables := tx.tool.isADC() || (tx.tool == a7 && r.GetSsl() != nil) // they send status 1 unasked
	switch {
	case tx.tool.isADC() && old.GetSsl().GetAcme() != "":
		return tx.conflict("%s gets its certificates by acme, which this tool cannot see. Leave it out of the file, or remove it first with muster", display.TitleOf(old))
	case alwaysEnables && disabled(old) && !disabled(r):
		return tx.conflict("%s is disabled, and this tool would enable it. Enable it with PATCH first, or delete it", display.TitleOf(old))
	case tx.tool != a7:
		return nil
	case old == nil:
		return tx.checkNamesakes(ctx, r)
	case tx.r.PathValue("id") == "" || sent["id"] != nil: // `a7 config sync`
		return nil
	}
	// `a7 KIND update` with flags sends only those. A file without an id looks the same.
	for _, name := range []string{"plugins", "hosts", "methods", "remote_addr", "server_addr", "sni", "upstream", "upstream_id"} {
		_, isSent := sent[name]
		if fd := fieldOf(messageOf(r), name); !isSent && !replacesUpstream(name, sent) && fd != nil && messageOf(old).Has(fd) && !messageOf(r).Has(fd) {
			return invalid("this update would remove the %s of %s, because a7 sends only what it is given. Use `update -f` with the whole object; to remove the field, set it to null there",
				name, resource.KeyOf(old))
		}
	}
	return nil
}

// checkNamesakes rejects a7's creation of a service or route that replaces a guarded one under another id.
// a7 creates before it deletes, so the deletion would be too late. Routes without a name are compared by their paths.
func (tx *transaction) checkNamesakes(ctx context.Context, r *musterv1.Resource) error {
	name, route := text(r, "name"), r.GetRoute()
	if route.GetServiceId() == "" && r.GetService().GetName() == "" {
		return nil
	}
	resp, err := tx.admin.ListResources(ctx, &musterv1.ListResourcesRequest{
		Group: tx.group, Kinds: []musterv1.Kind{resource.KeyOf(r).Kind}, Parent: route.GetServiceId(),
		Search: fmt.Sprintf("%.60s", name), // a search has at most 256 bytes
	})
	for _, stored := range resp.GetResources() {
		other := stored.GetResource()
		if err == nil && text(other, "name") == name && (name != "" || slices.Equal(other.GetRoute().GetUris(), route.GetUris())) {
			err = tx.checkNoUnseenGuard(ctx, other)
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
	if err := tx.checkNoUnseenGuard(ctx, r); err != nil || !foreign(r) || tx.in.safe.Load() {
		return err
	}
	return tx.checkTakeover(ctx)
}

// foreign reports whether r is a service, or a route of one, that adc has not written.
func foreign(r *musterv1.Resource) bool {
	const derivedLength = 40 // a SHA-1 in hex
	labeled, _ := messageOf(r).Interface().(interface{ GetLabels() map[string]string })
	return (r.GetService() != nil || text(r, "service_id") != "") && labeled.GetLabels()["managed-by"] != "adc" && len(idOf(r)) != derivedLength
}

// checkTakeover fails if a foreign object is guarded. A sync that deletes one foreign object usually replaces them
// all, and must fail before it has deleted the others.
func (tx *transaction) checkTakeover(ctx context.Context) error {
	resp, err := tx.admin.ListResources(ctx, &musterv1.ListResourcesRequest{
		Group: tx.group, Kinds: []musterv1.Kind{musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE},
	})
	for _, stored := range resp.GetResources() {
		if r := stored.GetResource(); err == nil && foreign(r) {
			err = tx.checkUnguarded(withUpstreams(r)...)
		}
	}
	tx.in.safe.Store(err == nil)
	return err
}

// checkNoUnseenGuard fails if r, or an object that belongs to it, has a guard that the client cannot send.
func (tx *transaction) checkNoUnseenGuard(ctx context.Context, r *musterv1.Resource) error {
	all := withUpstreams(r)
	if service := r.GetService(); service != nil {
		routes, err := tx.routesOf(ctx, service.GetId(), 0)
		if err != nil {
			return err
		}
		for _, stored := range routes.GetResources() {
			all = append(all, stored.GetResource())
		}
		if service.GetUpstreamId() == service.GetId() { // as the backend apisix stores it
			own, err := tx.fetch(ctx, resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: service.GetId()}, 0)
			if err != nil {
				return err
			} else if own != nil {
				all = append(all, own.GetResource().GetResource())
			}
		}
	}
	return tx.checkUnguarded(all...)
}

// withUpstreams returns r and its named upstreams.
func withUpstreams(r *musterv1.Resource) []*musterv1.Resource {
	all := []*musterv1.Resource{r}
	for _, u := range r.GetService().GetUpstreams() {
		all = append(all, upstreamResource(u))
	}
	return all
}

func (tx *transaction) checkUnguarded(all ...*musterv1.Resource) error {
	advice := "Give the object its old id, or another name"
	if tx.tool.isADC() {
		advice = "To keep it, give the objects their ids in the file (adc dump --with-id). Otherwise remove the field or the object first, with curl or muster"
	}
	for _, r := range all {
		if guard := tx.unseenGuard(r); guard != "" {
			return tx.conflict("%s has %s, which this tool cannot see and would omit from a replacement. %s", display.TitleOf(r), guard, advice)
		}
	}
	return nil
}

// unseenGuard names a field that restricts an object and that the client cannot send, if there is one.
func (c *call) unseenGuard(r *musterv1.Resource) string {
	guards := []string{
		"listener_ids", "listener_id", "hosts", "path_prefix", "remote_addrs", "vars", "plugin_config_id", "sni", "ssl_protocols", "tls.ca", "tls.subject_alt_names", "acme",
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
	routeDisabled := route != nil && route.Status != nil && route.GetStatus() == 0
	sslDisabled := ssl != nil && ssl.Status != nil && ssl.GetStatus() == 0
	return routeDisabled || sslDisabled
}

// conflict is an error that may stop a sync halfway.
func (tx *transaction) conflict(format string, args ...any) error {
	return fail(http.StatusConflict, format+". `muster history -g %q` shows what a sync has changed so far", append(args, tx.group)...)
}
