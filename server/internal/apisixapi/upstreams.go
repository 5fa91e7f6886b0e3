package apisixapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// API7 addresses the named upstreams of a service as objects. Muster stores them inside the service.

// reserved is the description of an upstream that only holds the place of one.
const reserved = "Reserved for an upstream that traffic-split refers to and adc has not sent yet"

func upstreamID(u *musterv1.Upstream) string { return cmp.Or(u.GetId(), u.GetName()) }

func upstreamResource(u *musterv1.Upstream) *musterv1.Resource {
	u = proto.CloneOf(u)
	u.Id = upstreamID(u)
	return &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: u}}
}

func (c *call) namedUpstreams(ctx context.Context, at address) ([]*musterv1.StoredResource, error) {
	resp, err := c.read(ctx, at.key())
	if err != nil {
		return nil, err
	} else if resp == nil {
		return nil, c.notFound(musterv1.Kind_KIND_SERVICE, at.parent)
	}
	var all []*musterv1.StoredResource
	service := resp.GetResource()
	for _, u := range service.GetResource().GetService().GetUpstreams() {
		all = append(all, &musterv1.StoredResource{Resource: upstreamResource(u), Revision: service.GetRevision(), CreatedRevision: service.GetCreatedRevision()})
	}
	return all, nil
}

// inferType sets the type of a service, which may be nil, if none was sent and its upstream is for streams:
// APISIX has no such field. The given upstreams take precedence over the stored ones.
func (c *call) inferType(ctx context.Context, service *musterv1.Service, sent object, given map[string]*musterv1.Upstream) error {
	if service == nil || sent["type"] != nil {
		return nil
	}
	id := service.GetUpstreamId()
	u := cmp.Or(service.GetUpstream(), given[id])
	if u == nil && id != "" {
		resp, err := c.fetch(ctx, resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: id}, 0)
		if err != nil {
			return err
		}
		u = resp.GetResource().GetResource().GetUpstream()
	}
	if slices.Contains([]string{"tcp", "tls", "udp"}, u.GetScheme()) {
		service.Type = "stream"
	}
	return nil
}

// putUpstream puts the service with one named upstream replaced or added, or removed if u is nil.
func (tx *transaction) putUpstream(at address, holder *musterv1.Resource, u *musterv1.Upstream) error {
	if holder == nil {
		return tx.notFound(musterv1.Kind_KIND_SERVICE, at.parent)
	}
	holder = proto.CloneOf(holder)
	service := holder.GetService()
	i := slices.IndexFunc(service.GetUpstreams(), func(old *musterv1.Upstream) bool { return upstreamID(old) == at.id })
	switch {
	case u == nil:
		service.Upstreams = slices.Delete(service.Upstreams, i, i+1)
	case i < 0:
		i, service.Upstreams = len(service.GetUpstreams()), append(service.Upstreams, u)
	default:
		service.Upstreams[i] = u
	}
	tx.within, tx.form = fmt.Sprintf("upstreams[%d].", i), ""
	if tx.exact {
		tx.form = tx.stored.GetForm()
	}
	tx.put(holder)
	return nil
}

// reserveUpstreams adds an upstream without nodes to r's service for each unknown one that r splits traffic
// to. adc sends a service's upstreams after the plugins that refer to them, and muster rejects dangling references.
func (tx *transaction) reserveUpstreams(ctx context.Context, r *musterv1.Resource) error {
	if tx.tool != adc || len(resource.PluginReferences(r)) == 0 {
		return nil
	}
	holder := r
	if id := r.GetRoute().GetServiceId(); id != "" {
		resp, err := tx.load(ctx, resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id})
		if err != nil {
			return err
		}
		holder = resp.GetResource().GetResource()
	}
	added, err := tx.reserve(ctx, holder.GetService(), r)
	tx.warnings = append(tx.warnings, added...)
	if len(added) > 0 && holder != r {
		tx.put(holder)
	}
	return err
}

// reserve adds those upstreams to a service, which may be nil, and returns a warning for each.
func (c *call) reserve(ctx context.Context, service *musterv1.Service, r *musterv1.Resource) (added []*musterv1.Warning, err error) {
	for _, ref := range resource.PluginReferences(r) {
		id := ref.To.ID
		if service == nil || slices.ContainsFunc(service.GetUpstreams(), func(u *musterv1.Upstream) bool { return upstreamID(u) == id }) {
			continue
		}
		if shared, err := c.fetch(ctx, ref.To, 0); err != nil {
			return nil, err
		} else if shared == nil {
			service.Upstreams = append(service.Upstreams, &musterv1.Upstream{Id: id, Name: id, Desc: reserved})
			added = append(added, &musterv1.Warning{Field: ref.Path, Message: fmt.Sprintf("upstream %q does not exist yet; its share of the requests gets 503 until it does", id)})
		}
	}
	return added, nil
}
