package apisixapi

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// fetch returns a resource with its secrets masked, or nil if it does not exist. Revision 0 is the current one.
func (c *call) fetch(ctx context.Context, key resource.Key, revision uint64) (*musterv1.GetResourceResponse, error) {
	resp, err := c.admin.GetResource(ctx, &musterv1.GetResourceRequest{Group: c.group, Key: key.Proto(), Revision: revision})
	if err != nil && detail[*errdetails.ErrorInfo](err).GetReason() == "RESOURCE_NOT_FOUND" {
		return nil, nil
	}
	return resp, err
}

// reveals reports whether a response has masked secrets that the caller may read. Asking first keeps
// refusals, and reveals of nothing, out of the audit log.
func (c *call) reveals(ctx context.Context, kind musterv1.Kind, resp proto.Message) (bool, error) {
	if data, err := proto.Marshal(resp); err != nil || !bytes.Contains(data, []byte("***")) || c.exact && kind == musterv1.Kind_KIND_SSL {
		return false, err
	}
	may, err := c.access.CanI(ctx, &musterv1.CanIRequest{Verb: "reveal", Kind: resource.KindName(kind), Group: c.group})
	return may.GetAllowed(), err
}

// read is fetch, with the secrets if the caller may read them.
func (c *call) read(ctx context.Context, key resource.Key) (*musterv1.GetResourceResponse, error) {
	resp, err := c.fetch(ctx, key, 0)
	if err != nil {
		return nil, err
	}
	if reveal, err := c.reveals(ctx, key.Kind, resp); !reveal {
		return resp, err
	}
	return c.admin.GetResource(ctx, &musterv1.GetResourceRequest{Group: c.group, Key: key.Proto(), RevealSecrets: true})
}

func (c *call) get(ctx context.Context, k collection) (reply, error) {
	at := c.address(k)
	resp, err := c.read(ctx, at.key())
	if err != nil {
		return reply{}, err
	}
	r := at.in(resp.GetResource().GetResource())
	if r == nil {
		return reply{}, c.notFound(at.kind, at.id)
	}
	c.w.Header().Set("ETag", etag(resp.GetEpoch(), resp.GetResource().GetRevision()))
	body, err := c.envelope(at, r, resp.GetResource())
	if err != nil {
		return reply{}, err
	}
	return ok(body)
}

func (c *call) list(ctx context.Context, k collection) (reply, error) {
	at := c.address(k)
	f, err := c.filter()
	if err != nil {
		return reply{}, err
	}
	all, err := c.members(ctx, at, f.fields["service_id"])
	if err != nil {
		return reply{}, err
	}
	all = slices.DeleteFunc(all, func(s *musterv1.StoredResource) bool { return !f.matches(s.GetResource()) })
	switch {
	case c.exact:
		slices.SortStableFunc(all, func(a, b *musterv1.StoredResource) int { // so that a new object does not shift the pages
			return cmp.Compare(a.GetCreatedRevision(), b.GetCreatedRevision())
		})
		if !c.query.Has("page") || !c.query.Has("page_size") { // APISIX needs both
			c.query.Del("page")
			c.query.Del("page_size")
		}
	case c.tool == adc && k.kind == musterv1.Kind_KIND_GLOBAL_RULE:
		all = onePluginEach(all)
	case c.tool == adc && k.kind == musterv1.Kind_KIND_SERVICE:
		if err := c.showStreamTypes(ctx, all); err != nil {
			return reply{}, err
		}
	}
	page, err := paged(c.query, all)
	if err != nil {
		return reply{}, err
	}
	list, byID := make([]any, len(page)), object{}
	for i, s := range page {
		at.id = idOf(s.GetResource())
		item, err := c.envelope(at, s.GetResource(), s)
		if err != nil {
			return reply{}, err
		}
		if list[i], byID[at.id] = item, item["value"]; c.api7 {
			list[i] = item["value"]
		}
	}
	if c.api7 && k.kind == musterv1.Kind_KIND_PLUGIN_METADATA {
		return ok(object{"value": byID})
	}
	return ok(object{"list": list, "total": len(all)})
}

// members returns the objects of a collection, of one service if that is not empty.
func (c *call) members(ctx context.Context, at address, service string) ([]*musterv1.StoredResource, error) {
	if at.named {
		return c.namedUpstreams(ctx, at)
	}
	req := &musterv1.ListResourcesRequest{Group: c.group, Kinds: []musterv1.Kind{at.kind}, Parent: at.parent + service}
	resp, err := c.admin.ListResources(ctx, req)
	if err != nil {
		return nil, err
	}
	if req.GetParent() == "" { // a sync begins with such a list
		c.series.end(c.writer())
	}
	if at.parent != "" && len(resp.GetResources()) == 0 {
		return nil, c.checkParent(ctx, at)
	}
	if req.RevealSecrets, err = c.reveals(ctx, at.kind, resp); req.GetRevealSecrets() {
		resp, err = c.admin.ListResources(ctx, req)
	}
	return resp.GetResources(), err
}

func (c *call) checkParent(ctx context.Context, at address) error {
	resp, err := c.fetch(ctx, at.parentKey(), 0)
	if err == nil && resp == nil {
		return c.notFound(at.parentKey().Kind, at.parent)
	}
	return err
}
