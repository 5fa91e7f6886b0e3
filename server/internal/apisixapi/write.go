package apisixapi

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"strings"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// put serves PUT and POST.
func (c *call) put(ctx context.Context, k collection) (reply, error) {
	sent, err := c.decode(k.kind, c.body)
	if err != nil {
		return reply{}, err
	}
	at, creates := c.address(k), c.r.Method == http.MethodPost
	if at.id = cmp.Or(at.id, idOf(sent)); at.id == "" {
		if !creates || k.kind == musterv1.Kind_KIND_CONSUMER || k.kind == musterv1.Kind_KIND_PLUGIN_METADATA {
			return reply{}, invalid("Error at %q: is required, in the body or in the URL", "/"+idField(k.kind))
		}
		at.id = uuid.NewString()
	}
	if err := identify(sent, at); err != nil {
		return reply{}, err
	}
	if c.tool.isADC() && k.kind == musterv1.Kind_KIND_GLOBAL_RULE && len(sent.GetGlobalRule().GetPlugins()) == 1 && sent.GetGlobalRule().GetPlugins()[at.id] != nil {
		return c.putGlobalPlugin(ctx, at, sent)
	}
	fields, _ := parse(c.body).(object)
	return c.store(ctx, at, func(tx *transaction, old *musterv1.Resource) (*musterv1.Resource, error) {
		if creates && old != nil {
			return nil, fail(http.StatusConflict, "%s %q already exists; replace it with PUT", resource.KindName(k.kind), at.id)
		}
		r := proto.CloneOf(sent)
		tx.kept, tx.form = c.keep(r, old, fields), c.formOf(at, fields)
		if err := tx.checkPut(ctx, r, old, fields); err != nil {
			return nil, err
		}
		return r, c.inferType(ctx, r.GetService(), fields, nil)
	})
}

// formOf returns the form of the request's object. As in APISIX, an id in the URL replaces that of the body.
func (c *call) formOf(at address, written object) string {
	if !c.exact {
		return scalarForm(at.kind, func(f field) bool { return written[f.shortName()] != nil })
	}
	if c.r.PathValue("id") != "" {
		written = maps.Clone(written)
		delete(written, "id")
	}
	return formOf(at.kind, written)
}

// store replaces the object at an address by what edit makes of it, and responds with the result.
// The old object is nil if there is none. edit may run several times, and must not modify it.
func (c *call) store(ctx context.Context, at address, edit func(tx *transaction, old *musterv1.Resource) (*musterv1.Resource, error)) (reply, error) {
	var old, r *musterv1.Resource
	var form string
	resp, err := c.commit(ctx, at, func(ctx context.Context, tx *transaction) error {
		holder, err := tx.target(ctx, at)
		if err != nil {
			return err
		}
		if holder == nil && at.parent != "" {
			if err := c.checkParent(ctx, at); err != nil {
				return err
			}
		}
		old = at.in(holder)
		if r, err = edit(tx, old); err != nil {
			return err
		}
		if at.named {
			return tx.putUpstream(at, holder, r.GetUpstream())
		}
		form = tx.form
		tx.put(r)
		if r.GetPluginMetadata() != nil {
			tx.within = "metadata"
		}
		return tx.reserveUpstreams(ctx, r)
	})
	if err != nil {
		return reply{}, err
	}
	// The response has the secrets that the request had, and the times and revisions of the stored object.
	// The write has succeeded even if those cannot be read.
	now, _ := c.fetch(ctx, at.key(), resp.GetRevision())
	if stored := at.in(now.GetResource().GetResource()); stored != nil {
		c.w.Header().Set("ETag", etag(now.GetEpoch(), now.GetResource().GetRevision()))
		copyFields(messageOf(r), messageOf(stored), "create_time", "update_time")
	}
	written := &musterv1.StoredResource{Revision: now.GetResource().GetRevision(), CreatedRevision: now.GetResource().GetCreatedRevision(), Form: &form}
	body, err := c.envelope(at, r, written)
	if err != nil {
		return reply{}, err
	}
	c.warn(body, resp)
	if old == nil {
		return reply{http.StatusCreated, body}, nil
	}
	return ok(body)
}

func (c *call) delete(ctx context.Context, k collection) (reply, error) {
	at := c.address(k)
	force, err := c.flag("force")
	if err != nil {
		return reply{}, err
	}
	resp, err := c.commit(ctx, at, func(ctx context.Context, tx *transaction) error {
		holder, err := tx.target(ctx, at)
		if err != nil {
			return err
		}
		mayNamePlugin := (c.api7 || c.tool.isADC()) && holder == nil
		namesOwnPlugin := c.tool.isADC() && holder.GetGlobalRule().GetPlugins()[at.id] != nil
		switch {
		case k.kind == musterv1.Kind_KIND_GLOBAL_RULE && (mayNamePlugin || namesOwnPlugin):
			return tx.deleteGlobalPlugin(ctx, at)
		case holder == nil && k.kind == musterv1.Kind_KIND_CREDENTIAL && c.tool == adcAPISIX: // it deletes them after their consumer
			return nil
		case at.in(holder) == nil:
			return c.notFound(at.kind, at.id)
		case !force:
			if err := tx.checkDelete(ctx, at.in(holder)); err != nil {
				return err
			}
		}
		if at.named {
			return tx.putUpstream(at, holder, nil)
		}
		tx.delete(at.key())
		if k.kind == musterv1.Kind_KIND_SERVICE && !c.api7 && !force {
			return tx.checkNoRoutes(ctx, at.id)
		}
		return nil
	})
	if err != nil {
		return reply{}, err
	}
	body := object{}
	if !c.api7 {
		body = object{"key": at.storeKey(), "deleted": "1"}
	}
	c.warn(body, resp)
	return ok(body)
}

// routesOf returns the routes and stream routes of a service: all of them if limit is 0.
func (c *call) routesOf(ctx context.Context, service string, limit uint32) (*musterv1.ListResourcesResponse, error) {
	return c.admin.ListResources(ctx, &musterv1.ListResourcesRequest{
		Group: c.group, Kinds: []musterv1.Kind{musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE}, Parent: service, PageSize: limit,
	})
}

// checkNoRoutes rejects the deletion of a service that has routes, as APISIX does. API7 deletes them with it.
func (tx *transaction) checkNoRoutes(ctx context.Context, service string) error {
	resp, err := tx.routesOf(ctx, service, 1)
	if err != nil {
		return err
	}
	if routes := resp.GetResources(); len(routes) > 0 {
		key := resource.KeyOf(routes[0].GetResource())
		return invalid("can not delete this service directly, %s [%s] is still using it now; force=true deletes its routes too", resource.KindName(key.Kind), key.ID)
	}
	tx.req.ExpectedRevision = proto.Uint64(resp.GetRevision())
	return nil
}

// checkMatch evaluates If-Match and If-None-Match. The tag is empty if the object does not exist.
func (c *call) checkMatch(tag string) error {
	matches := func(header string) (sent, found bool) {
		for _, list := range c.r.Header.Values(header) {
			for candidate := range strings.SplitSeq(list, ",") {
				candidate = strings.TrimSpace(candidate)
				sent, found = true, found || (tag != "" && (candidate == tag || candidate == "*"))
			}
		}
		return sent, found
	}
	if sent, found := matches("If-Match"); sent && !found {
		if strings.HasPrefix(c.r.Header.Get("If-Match"), "W/") {
			return fail(http.StatusPreconditionFailed, "If-Match has a weak ETag, which never matches; a proxy that compresses responses adds the W/, so remove it")
		}
		return fail(http.StatusPreconditionFailed, "If-Match does not match: the object has changed or does not exist; read it again")
	}
	if _, found := matches("If-None-Match"); found {
		return fail(http.StatusPreconditionFailed, "If-None-Match matches: the object already exists")
	}
	return nil
}
