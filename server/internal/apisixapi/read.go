package apisixapi

import (
	"bytes"
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const (
	defaultPageSize = 10
	maxPageSize     = 10000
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
	if data, err := proto.Marshal(resp); err != nil || !bytes.Contains(data, []byte("***")) {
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
	f, err := filterOf(c.query)
	if err != nil {
		return reply{}, err
	}
	all, err := c.members(ctx, at, f.fields["service_id"])
	if err != nil {
		return reply{}, err
	}
	all = slices.DeleteFunc(all, func(s *musterv1.StoredResource) bool { return !f.matches(s.GetResource()) })
	if c.tool == adc && k.kind == musterv1.Kind_KIND_GLOBAL_RULE {
		all = onePluginEach(all)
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

// filter selects the objects of a list. All of its conditions must hold.
type filter struct {
	name, search, uri string
	fields            map[string]string // equal to a value
	labels            map[string]string
	hasLabel          string
}

// labelParam returns the key in a query parameter `labels[key]`.
func labelParam(name string) (string, bool) {
	key, opened := strings.CutPrefix(name, "labels[")
	key, closed := strings.CutSuffix(key, "]")
	return key, opened && closed
}

func filterOf(query url.Values) (filter, error) {
	f := filter{name: query.Get("name"), search: query.Get("search"), uri: query.Get("uri"), fields: map[string]string{}, labels: map[string]string{}}
	if key, value, found := strings.Cut(query.Get("label"), ":"); found {
		f.labels[key] = value
	} else {
		f.hasLabel = key
	}
	for name := range query {
		if key, is := labelParam(name); is {
			f.labels[key] = query.Get(name)
		}
	}
	references, err := url.ParseQuery(query.Get("filter"))
	if err != nil {
		return f, invalid("filter is not a valid query: %v", err)
	}
	for name := range references {
		if name != "service_id" && name != "upstream_id" {
			return f, invalid("filter supports service_id and upstream_id, not %.64q", name)
		}
		f.fields[name] = references.Get(name)
	}
	if query.Has("service_id") {
		f.fields["service_id"] = query.Get("service_id")
	}
	return f, nil
}

func (f filter) matches(r *musterv1.Resource) bool {
	for name, value := range f.fields {
		if text(r, name) != value {
			return false
		}
	}
	if f.uri != "" && !slices.ContainsFunc(r.GetRoute().GetUris(), func(uri string) bool { return strings.Contains(uri, f.uri) }) {
		return false
	}
	var labels map[string]string
	if labeled, is := messageOf(r).Interface().(interface{ GetLabels() map[string]string }); is {
		labels = labeled.GetLabels()
	}
	return strings.Contains(text(r, "name")+text(r, "username"), f.name) && f.matchesLabels(labels) &&
		f.finds(idOf(r), text(r, "name"), text(r, "desc"))
}

func (f filter) matchesLabels(labels map[string]string) bool {
	for key, want := range f.labels {
		if value, has := labels[key]; !has || value != want {
			return false
		}
	}
	_, has := labels[f.hasLabel]
	return has || f.hasLabel == ""
}

func (f filter) finds(texts ...string) bool {
	return strings.Contains(strings.ToLower(strings.Join(texts, "\n")), strings.ToLower(f.search))
}

// paged returns the requested page, or everything if the query asks for none.
func paged[T any](query url.Values, all []T) ([]T, error) {
	if !query.Has("page") && !query.Has("page_size") {
		return all, nil
	}
	page, err := number(query, "page", 1, 1<<30)
	if err != nil {
		return nil, err
	}
	size, err := number(query, "page_size", defaultPageSize, maxPageSize)
	if err != nil {
		return nil, err
	}
	n := int64(len(all))
	return all[min((page-1)*size, n):min(page*size, n)], nil
}

// number reads a positive integer from the query.
func number(query url.Values, name string, absent, most int64) (int64, error) {
	if !query.Has(name) {
		return absent, nil
	}
	n, err := strconv.ParseInt(query.Get(name), 10, 64)
	if err != nil || n < 1 || n > most {
		return 0, invalid("%s must be an integer from 1 to %d", name, most)
	}
	return n, nil
}
