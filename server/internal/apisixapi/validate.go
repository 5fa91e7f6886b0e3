package apisixapi

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/httpapi"
)

// maxErrors bounds the errors that one validation reports.
const maxErrors = 1000

// item is one object of a configuration.
type item struct {
	kind   musterv1.Kind
	index  int
	object *musterv1.Resource // what could be decoded, nil if nothing
	broken bool               // whether the decoder found problems
}

// validate checks objects as PUTs of all of them would, in one dry run.
func (c *call) validate(ctx context.Context) (reply, error) {
	items, problems, err := c.readConfiguration(ctx)
	if err != nil {
		return reply{}, err
	}
	var warnings []string
	if c.tool.isADC() || c.exact { // adc does not send the named upstreams, and APISIX checks no references here
		if warnings, err = c.reserveAll(ctx, items); err != nil {
			return reply{}, err
		}
	}
	tx := &transaction{call: c, req: &musterv1.CommitRequest{Group: c.group, DryRun: true, Lint: true, WholePriorities: true, Rollout: noRollout}}
	var itemOf []int // by change
	for i, it := range items {
		if it.object != nil {
			tx.put(it.object)
			itemOf = append(itemOf, i)
		}
	}
	resp, err := c.dryRun(ctx, tx)
	found := violations(err)
	if err != nil && len(found) == 0 {
		return reply{}, err
	}
	for _, p := range found {
		if p.change >= 0 {
			p.change = itemOf[p.change]
		}
		if p.change < 0 || !items[p.change].broken {
			problems = append(problems, p)
		}
	}
	if len(problems) > 0 {
		return reply{}, c.invalidConfiguration(items, problems)
	}
	httpapi.Warn(c.w, resp.GetWarnings())
	for _, w := range resp.GetWarnings() {
		p, prefix := problemAt(w.GetField(), w.GetMessage(), w.GetHint()), ""
		if p.change >= 0 && p.change < len(itemOf) {
			it := items[itemOf[p.change]]
			prefix = fmt.Sprintf("%s[%d]: ", resource.KindPlural(it.kind), it.index)
		}
		warnings = append(warnings, prefix+c.describeWarning(p))
	}
	if len(warnings) > 0 {
		return ok(object{"warnings": warnings})
	}
	return ok(object{})
}

// dryRun checks a transaction's puts. adc sends its whole file, and its sync first deletes the objects that
// the file lacks. So if the puts fail, for example beside their own old names, it tries them with those deletions.
func (c *call) dryRun(ctx context.Context, tx *transaction) (*musterv1.CommitResponse, error) {
	resp, rejection := c.admin.Commit(ctx, tx.req)
	if !c.tool.isADC() || len(violations(rejection)) == 0 {
		return resp, rejection
	}
	stored, err := c.admin.ListResources(ctx, &musterv1.ListResourcesRequest{Group: c.group, Kinds: []musterv1.Kind{
		musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE, musterv1.Kind_KIND_CONSUMER, musterv1.Kind_KIND_SSL, musterv1.Kind_KIND_GLOBAL_RULE,
	}})
	if err != nil { // the key may be limited to some kinds
		return nil, rejection
	}
	sent := map[resource.Key]bool{}
	for _, change := range tx.req.GetChanges() {
		sent[resource.KeyOf(change.GetPut())] = true
	}
	for _, s := range stored.GetResources() {
		r := s.GetResource()
		unlisted := (r.GetRoute() != nil || r.GetStreamRoute() != nil) && text(r, "service_id") == ""
		if key := resource.KeyOf(r); !sent[key] && !unlisted {
			tx.delete(key)
		}
	}
	if resp, err = c.admin.Commit(ctx, tx.req); err != nil {
		return nil, rejection
	}
	return resp, nil
}

// readConfiguration decodes the body. The change of each problem is the index of its item.
func (c *call) readConfiguration(ctx context.Context) (items []item, problems []problem, err error) {
	var lists map[string][]json.RawMessage
	if err := json.Unmarshal(c.body, &lists); err != nil {
		return nil, nil, invalid("the body must be an object of lists, such as routes and services")
	}
	upstreams := map[string]*musterv1.Upstream{} // they come before services
	for _, kind := range kinds() {
		name := resource.KindPlural(kind)
		stored, err := c.storedOf(ctx, kind, len(lists[name]) > 0)
		if err != nil {
			return nil, nil, err
		}
		for i := 0; i < len(lists[name]) && len(problems) < maxErrors; i++ {
			r, found := decodeObject(kind, lists[name][i])
			if r != nil {
				nameAnonymous(r, i)
				sent, _ := parse(lists[name][i]).(object)
				c.keep(r, stored[resource.KeyOf(r)], sent)
				if u := r.GetUpstream(); u != nil {
					upstreams[u.GetId()] = u
				} else if err := c.inferType(ctx, r.GetService(), sent, upstreams); err != nil {
					return nil, nil, err
				}
			}
			problems = append(problems, problemsOf(len(items), found)...)
			items = append(items, item{kind, i, r, len(found) > 0})
		}
		delete(lists, name)
	}
	if len(lists) > 0 {
		return nil, nil, invalid("Error at %.100q: unknown kind of object", "/"+slices.Min(slices.Collect(maps.Keys(lists))))
	}
	return items, problems, nil
}

// storedOf returns the group's objects of a kind, if they are needed.
func (c *call) storedOf(ctx context.Context, kind musterv1.Kind, needed bool) (map[resource.Key]*musterv1.Resource, error) {
	stored := map[resource.Key]*musterv1.Resource{}
	if !needed {
		return stored, nil
	}
	resp, err := c.admin.ListResources(ctx, &musterv1.ListResourcesRequest{Group: c.group, Kinds: []musterv1.Kind{kind}})
	for _, s := range resp.GetResources() {
		stored[resource.KeyOf(s.GetResource())] = s.GetResource()
	}
	return stored, err
}

// nameAnonymous gives an id to an object that would get one when it is written.
func nameAnonymous(r *musterv1.Resource, index int) {
	if idOf(r) != "" || r.GetConsumer() != nil || r.GetPluginMetadata() != nil {
		return
	}
	at := address{collection{kind: resource.KeyOf(r).Kind}, text(r, "consumer"), fmt.Sprintf("unnamed-%d", index)}
	if plugins := r.GetGlobalRule().GetPlugins(); len(plugins) == 1 {
		at.id = slices.Collect(maps.Keys(plugins))[0]
	}
	_ = identify(r, at) // it has no other id
}

// reserveAll reserves the unknown upstreams that the items split traffic to, and returns a warning for each.
func (c *call) reserveAll(ctx context.Context, items []item) (warnings []string, err error) {
	services := map[string]*musterv1.Service{}
	for _, it := range items { // services come before routes
		id := it.object.GetRoute().GetServiceId()
		if s := it.object.GetService(); s != nil {
			id, services[s.GetId()] = s.GetId(), s
		}
		added, err := c.reserve(ctx, services[id], it.object)
		if err != nil {
			return nil, err
		}
		for _, w := range added {
			if c.tool != adc { // it writes them that way too
				warnings = append(warnings, fmt.Sprintf("%s[%d]: %s: the upstream does not exist yet; write it first", resource.KindPlural(it.kind), it.index, w.GetField()))
			}
		}
	}
	return warnings, nil
}

func (c *call) invalidConfiguration(items []item, problems []problem) error {
	f := &failure{status: http.StatusBadRequest}
	for _, p := range problems[:min(len(problems), maxErrors)] {
		e := object{"error": c.describe(p)}
		if p.change >= 0 {
			it := items[p.change]
			e["resource_type"], e["index"] = resource.KindPlural(it.kind), it.index
			if it.object != nil && !strings.HasPrefix(idOf(it.object), "unnamed-") {
				e["resource_id"] = idOf(it.object)
			}
		}
		f.errors = append(f.errors, e)
	}
	f.message = "Configuration validation failed: " + c.summary(problems)
	return f
}
