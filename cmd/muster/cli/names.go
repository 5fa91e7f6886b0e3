package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const (
	// fewLookups is for how many objects a namer asks one by one. Then it lists their kinds.
	fewLookups = 20
	// lookupTimeout bounds each of its calls. Output must not wait long for its names.
	lookupTimeout = 2 * time.Second
)

// namer returns the names of a group's objects, for those that a response lacks, such as references between
// objects. It tries the revisions in order (none, or 0: the current one). After a
// failed call it stops asking, and objects keep their ids.
func (c *client) namer(ctx context.Context, group string, revisions ...uint64) display.Namer {
	if len(revisions) == 0 {
		revisions = []uint64{0}
	}
	var names display.Namer
	failed := false
	for _, revision := range revisions {
		asked, listed := 0, map[musterv1.Kind]map[resource.Key]*musterv1.StoredResource{}
		names = names.Or(display.Among(func(key resource.Key) *musterv1.Resource {
			if all, done := listed[key.Kind]; done || failed {
				return all[key].GetResource()
			}
			ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
			defer cancel()
			if asked++; asked > fewLookups {
				all, _ := c.API.List(ctx, &musterv1.ListResourcesRequest{Group: group, Kinds: []musterv1.Kind{key.Kind}, Revision: revision, PageSize: listPage, Stale: true, AllOwners: true})
				listed[key.Kind] = plan.ByKey(all.GetResources())
				return listed[key.Kind][key].GetResource()
			}
			resp, err := c.GetResource(ctx, &musterv1.GetResourceRequest{Group: group, Key: key.Proto(), Revision: revision, Stale: true})
			failed = err != nil && status.Code(err) != codes.NotFound && status.Code(err) != codes.OutOfRange
			return resp.GetResource().GetResource()
		}))
	}
	return display.Namer(func(key resource.Key) string {
		if key.Kind == musterv1.Kind_KIND_UNSPECIFIED { // that would take a call for each kind
			return ""
		}
		return names(key)
	}).Cached()
}

// namers returns the namer of any group, for output about data planes.
func (c *client) namers(ctx context.Context) func(group string) display.Namer {
	all := map[string]display.Namer{}
	return func(group string) display.Namer {
		if group == "" {
			group = c.Group
		}
		if all[group] == nil {
			all[group] = c.namer(ctx, group)
		}
		return all[group]
	}
}

// rolloutNamer returns the names in the candidate of a rollout, which may be nil, and of what it deletes.
func (c *client) rolloutNamer(ctx context.Context, r *musterv1.Rollout) display.Namer {
	return c.namer(ctx, c.Group, r.GetId(), max(r.GetId(), 1)-1)
}

// find returns an object by its id, or else by a name that [choose] accepts.
func (c *client) find(ctx context.Context, key resource.Key, revision uint64, reveal bool) (*musterv1.StoredResource, error) {
	resp, err := c.GetResource(ctx, &musterv1.GetResourceRequest{Group: c.Group, Key: key.Proto(), Revision: revision, RevealSecrets: reveal, Stale: c.stale})
	if status.Code(err) != codes.NotFound {
		return resp.GetResource(), err
	}
	stored, _, lerr := c.pages(ctx, &musterv1.ListResourcesRequest{
		Group: c.Group, Kinds: []musterv1.Kind{key.Kind}, Names: display.Candidates(key.ID), Revision: revision, PageSize: listPage, RevealSecrets: reveal, Stale: c.stale,
	})
	if lerr != nil {
		return nil, err
	}
	return choose(key, stored, c.namer(ctx, c.Group, revision), err)
}

// lookUp is a [display.Lookup]. It asks for names only if an id is missing, because a server may have to index them.
func (c *client) lookUp(ctx context.Context, keys []resource.Key) ([]*musterv1.Resource, error) {
	kinds := slices.Compact(slices.Sorted(slices.Values(each(keys, func(key resource.Key) musterv1.Kind { return key.Kind }))))
	var ids []string // none: all objects of the kinds
	if len(keys) <= plan.MaxSelected/2 {
		ids = each(keys, func(key resource.Key) string { return key.ID })
	}
	stored, _, err := c.ownPages(ctx, &musterv1.ListResourcesRequest{Group: c.Group, Kinds: kinds, Ids: ids, PageSize: listPage})
	if held := plan.ByKey(stored); err == nil && ids != nil && slices.ContainsFunc(keys, func(key resource.Key) bool { return held[key] == nil }) {
		stored, _, err = c.ownPages(ctx, &musterv1.ListResourcesRequest{Group: c.Group, Kinds: kinds, Ids: ids, Names: ids, PageSize: listPage})
	}
	return each(stored, (*musterv1.StoredResource).GetResource), err
}

// warnOfNamesakes says so if the id that selected an object is also the name of another one. Scripts rely on the id
// taking precedence, so that is no error.
func (c *client) warnOfNamesakes(ctx context.Context, key resource.Key) {
	if display.Derived(key) {
		return
	}
	stored, _, _ := c.pages(ctx, &musterv1.ListResourcesRequest{
		Group: c.Group, Kinds: []musterv1.Kind{key.Kind}, Names: []string{key.ID}, PageSize: listPage,
	})
	for _, sr := range stored {
		if other := resource.KeyOf(sr.GetResource()); other != key && display.Is(sr.GetResource(), key.ID) {
			c.App.Say("Warning: %s selects the object with this id. For the other one with this name, write %s.", key, other)
		}
	}
}

// choose returns the one object whose display name is the key's id; a route's may follow that of its service. If
// there is none it returns notFound.
func choose(key resource.Key, among []*musterv1.StoredResource, names display.Namer, notFound error) (*musterv1.StoredResource, error) {
	var found []*musterv1.StoredResource
	for _, sr := range among {
		if names.Selects(key.ID, sr.GetResource()) {
			found = append(found, sr)
		}
	}
	switch len(found) {
	case 0:
		return nil, notFound
	case 1:
		return found[0], nil
	}
	uses := map[string]int{key.ID: 1, "": 1}
	longer := each(found, func(sr *musterv1.StoredResource) string { return names.WithService(sr.GetResource()) })
	for _, name := range longer {
		uses[name]++
	}
	for i, name := range longer {
		if uses[name] > 1 { // only the id tells it from the others
			name = resource.KeyOf(found[i].GetResource()).ID
		}
		longer[i] = cmdline.ShellQuote(resource.KindName(key.Kind) + "/" + name)
	}
	slices.Sort(longer)
	return nil, &cmdline.UsageError{
		Err: fmt.Errorf("%s is ambiguous, %d objects have this name: %s", key, len(found), firstFew(longer)),
		Try: "one of these; muster get " + resource.KindPlural(key.Kind) + " -o json has all objects with their ids",
	}
}

// parseKey reads KIND/ID or KIND/NAME. Unlike an id, a name may have slashes.
func parseKey(s string) (resource.Key, error) {
	key, err := resource.ParseKey(s)
	if err == nil {
		return key, nil
	}
	kindName, name, _ := strings.Cut(s, "/")
	if kind, kindErr := resource.ParseKind(kindName); kindErr == nil && strings.Contains(name, "/") {
		return resource.Key{Kind: kind, ID: name}, nil
	}
	return key, &cmdline.UsageError{Err: errors.New(strings.TrimPrefix(err.Error(), "resource: "))}
}
