package apisixapi

import (
	"bytes"
	"cmp"
	"context"
	"math"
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
	if data, err := proto.Marshal(resp); err != nil || !bytes.Contains(data, []byte("***")) || (c.exact && kind == musterv1.Kind_KIND_SSL) {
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
	page, total, err := c.page(ctx, at)
	if err == nil && !c.exact && c.tool == adc && k.kind == musterv1.Kind_KIND_SERVICE {
		err = c.showStreamTypes(ctx, page)
	}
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
		list[i], byID[at.id] = item, item["value"]
		if c.api7 {
			list[i] = item["value"]
		}
	}
	if c.api7 && k.kind == musterv1.Kind_KIND_PLUGIN_METADATA {
		return ok(object{"value": byID})
	}
	return ok(object{"list": list, "total": total})
}

// page returns the requested page of a collection, and how many of its objects match the filter. Below the base URL
// of a group they are in the order of their creation, so that a new object does not shift the pages.
func (c *call) page(ctx context.Context, at address) (page []*musterv1.StoredResource, total int, err error) {
	f, err := c.filter()
	if err != nil {
		return nil, 0, err
	}
	if c.exact && (!c.query.Has("page") || !c.query.Has("page_size")) { // APISIX needs both
		c.query.Del("page")
		c.query.Del("page_size")
	}
	splitsRules := !c.exact && c.tool == adc && at.kind == musterv1.Kind_KIND_GLOBAL_RULE
	// adc's files cannot have an ssl without a certificate, so each sync would delete it.
	hidesAcme := !c.exact && c.tool.isADC() && at.kind == musterv1.Kind_KIND_SSL
	req := &musterv1.ListResourcesRequest{Group: c.group, Kinds: []musterv1.Kind{at.kind}, Parent: at.parent + f.fields["service_id"]}
	if p, err := pagingOf(c.query); err == nil && p.size > 0 && f.isEmpty() && !at.named && !splitsRules && !hidesAcme { // the server can cut the page
		req.Order, req.Offset, req.PageSize = musterv1.ListOrder_LIST_ORDER_ID, uint32(min(p.offset, math.MaxUint32)), uint32(p.size)
		if c.exact {
			req.Order = musterv1.ListOrder_LIST_ORDER_CREATED
		}
		resp, err := c.members(ctx, at, req)
		return resp.GetResources(), int(resp.GetTotal()), err
	}
	resp, err := c.members(ctx, at, req)
	if err != nil {
		return nil, 0, err
	}
	all := slices.DeleteFunc(resp.GetResources(), func(s *musterv1.StoredResource) bool {
		return !f.matches(s.GetResource()) || (hidesAcme && s.GetResource().GetSsl().GetAcme() != "")
	})
	if c.exact {
		slices.SortStableFunc(all, func(a, b *musterv1.StoredResource) int {
			return cmp.Compare(a.GetCreatedRevision(), b.GetCreatedRevision())
		})
	} else if splitsRules {
		all = onePluginEach(all)
	}
	page, err = paged(c.query, all)
	return page, len(all), err
}

// members lists objects of a collection, with their secrets if the caller may read them.
func (c *call) members(ctx context.Context, at address, req *musterv1.ListResourcesRequest) (*musterv1.ListResourcesResponse, error) {
	if at.named {
		all, err := c.namedUpstreams(ctx, at)
		return &musterv1.ListResourcesResponse{Resources: all}, err
	}
	resp, err := c.admin.ListResources(ctx, req)
	if err != nil {
		return nil, err
	}
	if req.GetParent() == "" { // a sync begins with such a list
		c.series.end(c.writer())
	}
	if at.parent != "" && len(resp.GetResources()) == 0 {
		return resp, c.checkParent(ctx, at)
	}
	req.RevealSecrets, err = c.reveals(ctx, at.kind, resp)
	if req.GetRevealSecrets() {
		return c.admin.ListResources(ctx, req)
	}
	return resp, err
}

func (c *call) checkParent(ctx context.Context, at address) error {
	resp, err := c.fetch(ctx, at.parentKey(), 0)
	if err == nil && resp == nil {
		return c.notFound(at.parentKey().Kind, at.parent)
	}
	return err
}
