package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/health"
	"github.com/musterhq/muster/server/internal/listing"
)

const maxPageSize = 10000

// viewAt returns the group's content at a revision; 0 means the current one.
func viewAt(g *state.Group, revision uint64) (state.View, uint64, error) {
	if revision == 0 || revision == g.Revision() {
		return g.View(), g.Revision(), nil
	}
	if revision > g.Revision() {
		return state.View{}, 0, &state.InvalidError{Field: "revision", Reason: fmt.Sprintf("%d does not exist yet; the group is at %d", revision, g.Revision())}
	}
	v, ok := g.At(revision)
	if !ok {
		return state.View{}, 0, &state.TrimmedError{Group: g.ID(), Revision: revision, Oldest: g.Oldest()}
	}
	return v, revision, nil
}

// noteReveal puts reveal_secrets into the audit record, with what was asked for.
func noteReveal(ctx context.Context, reveal bool, objects string) {
	if reveal {
		auth.Note(ctx, "action", "reveal secrets", "objects", objects)
	}
}

func stored(g *state.Group, e *state.Entry, reveal bool) *musterv1.StoredResource {
	r := e.Resource
	if !reveal {
		r = resource.Redact(r)
	}
	out := &musterv1.StoredResource{Resource: r, Revision: e.Revision, Author: e.Author, CreatedRevision: e.Created, DisplayName: display.Key(e.Resource).GetDisplayName()}
	if form := g.Form(e); form != "" {
		out.Form = &form
	}
	return out
}

// digested returns a resource's key and digests, for callers who compare it with their own. One
// over secrets would let its reader test guesses of them, so only callers who may read them get it.
func digested(e *state.Entry, secrets bool) *musterv1.StoredResource {
	r := &musterv1.StoredResource{
		Resource: resource.Stub(e.Resource), Revision: e.Revision, Author: e.Author, CreatedRevision: e.Created,
		MaskedDigest: resource.MaskedDigest(e.Resource),
	}
	if secrets || r.MaskedDigest == nil {
		r.Digest = resource.Digest(e.Resource)
	}
	return r
}

// GetResource implements AdminService.
func (s *Service) GetResource(ctx context.Context, req *musterv1.GetResourceRequest) (*musterv1.GetResourceResponse, error) {
	resp, err := s.getResource(ctx, req)
	return resp, toStatus(err)
}

func (s *Service) getResource(ctx context.Context, req *musterv1.GetResourceRequest) (*musterv1.GetResourceResponse, error) {
	key := resource.KeyFromProto(req.GetKey())
	noteReveal(ctx, req.GetRevealSecrets(), key.String())
	if resource.KindName(key.Kind) == "unknown" || key.ID == "" {
		return nil, requiredField("key")
	}
	g, err := s.readGroup(ctx, req.GetGroup(), req.GetStale())
	if err != nil {
		return nil, err
	}
	view, revision, err := viewAt(g, req.GetRevision())
	if err != nil {
		return nil, err
	}
	e, ok := view.Get(key)
	if !ok {
		return nil, &state.NotFoundError{Group: g.ID(), Key: key}
	}
	if err := s.checkReader(cliRelease(ctx), e.Resource); err != nil {
		return nil, err
	}
	reveal := req.GetRevealSecrets() && newSecretReader(ctx, g).reveals(e)
	return &musterv1.GetResourceResponse{Resource: stored(g, e, reveal), Revision: revision, Epoch: g.Epoch()}, nil
}

// ListResources implements AdminService.
func (s *Service) ListResources(ctx context.Context, req *musterv1.ListResourcesRequest) (*musterv1.ListResourcesResponse, error) {
	resp, err := s.listResources(ctx, req)
	return resp, toStatus(err)
}

func (s *Service) listResources(ctx context.Context, req *musterv1.ListResourcesRequest) (*musterv1.ListResourcesResponse, error) {
	kinds, err := kindsOf(req.GetKinds(), req.GetSettings())
	if err != nil {
		return nil, err
	}
	noteReveal(ctx, req.GetRevealSecrets(), kindNames(req.GetKinds()))
	if err := checkList(req.GetSearch(), req.GetPageSize()); err != nil {
		return nil, err
	}
	if err := checkSelection(req); err != nil {
		return nil, err
	}
	if req.GetRevision() != 0 && (req.GetOrder() != musterv1.ListOrder_LIST_ORDER_UNSPECIFIED || req.GetSummaries()) {
		return nil, &state.InvalidError{Field: "revision", Reason: "cannot be combined with order or summaries"}
	}
	g, err := s.readGroup(ctx, req.GetGroup(), req.GetStale())
	if err != nil {
		return nil, err
	}
	list := s.pageInOrder
	if req.GetOrder() == musterv1.ListOrder_LIST_ORDER_UNSPECIFIED {
		list = s.pageByID
	}
	resp := &musterv1.ListResourcesResponse{Revision: g.Revision()}
	view, entries, err := list(g, kinds, req, resp)
	if err != nil {
		return nil, err
	}
	cli := cliRelease(ctx)
	secrets := newSecretReader(ctx, g)
	upstreams := sync.OnceValue(func() *health.Group { return s.healthOf(g.ID()) })
	for _, e := range entries {
		var r *musterv1.StoredResource
		if req.GetDigests() {
			r = digested(e, secrets.mayRead(e))
			if form := g.Form(e); form != "" {
				r.Form = &form
			}
		} else {
			r = stored(g, e, req.GetRevealSecrets() && secrets.reveals(e))
		}
		if err := s.checkReader(cli, r.GetResource()); err != nil {
			return nil, err
		}
		if req.GetSummaries() {
			r.Summary = summaryOf(view, e, upstreams())
		}
		resp.Resources = append(resp.Resources, r)
	}
	return resp, nil
}

// pageByID returns a page in the default order, and the view that has it. It sets the revision, counts and token of resp.
func (s *Service) pageByID(g *state.Group, kinds []musterv1.Kind, req *musterv1.ListResourcesRequest, resp *musterv1.ListResourcesResponse) (state.View, []*state.Entry, error) {
	page, err := parsePageToken(req.GetPageToken())
	if err != nil {
		return state.View{}, nil, err
	}
	if req.GetDescending() {
		return state.View{}, nil, &state.InvalidError{Field: "descending", Reason: "needs an order"}
	}
	if len(req.GetHealth()) > 0 {
		return state.View{}, nil, &state.InvalidError{Field: "health", Reason: "needs an order"}
	}
	if req.GetOffset() > 0 {
		return state.View{}, nil, &state.InvalidError{Field: "offset", Reason: "needs an order"}
	}
	// Later pages read the revision of the first, so the list is consistent.
	view, revision, err := viewAt(g, cmp.Or(page.revision, req.GetRevision()))
	if err != nil {
		return view, nil, err
	}
	resp.Revision = revision
	search := listing.NewSearch(req.GetSearch())
	if req.GetCounts() {
		resp.Counts = countResources(view, search, req)
	}
	var entries []*state.Entry
	hides := view.HasOwned()
	for _, kind := range kinds {
		if kind < page.after.Kind {
			continue
		}
		var after string
		if kind == page.after.Kind {
			after = page.after.ID
		}
		for e := range s.selected(g, view, revision, kind, req, after) {
			if hides && listing.Hidden(req, e) || !search.Resource(view, e.Resource) {
				continue
			}
			if n := req.GetPageSize(); n > 0 && len(entries) == int(n) {
				resp.NextPageToken = pageToken{revision: revision, after: entries[n-1].Key}.String()
				return view, entries, nil
			}
			entries = append(entries, e)
		}
	}
	return view, entries, nil
}

// kindsOf returns the requested kinds in the order of the enum, which pages follow. By
// default these are all kinds; settings, and kinds that came after them, on request.
func kindsOf(asked []musterv1.Kind, settings bool) ([]musterv1.Kind, error) {
	all := resource.Kinds()
	slices.Sort(all)
	if len(asked) == 0 {
		return slices.DeleteFunc(all, func(k musterv1.Kind) bool { return k >= musterv1.Kind_KIND_SETTINGS && !settings }), nil
	}
	for i, k := range asked {
		if !slices.Contains(all, k) {
			return nil, &state.InvalidError{Field: fmt.Sprintf("kinds[%d]", i), Reason: "is not a known kind"}
		}
	}
	asked = slices.Clone(asked)
	slices.Sort(asked)
	return slices.Compact(asked), nil
}

// pageToken is the position after a page.
type pageToken struct {
	revision uint64
	after    resource.Key
}

func (t pageToken) String() string {
	b := binary.AppendUvarint(nil, t.revision)
	b = binary.AppendUvarint(b, uint64(t.after.Kind))
	return base64.RawURLEncoding.EncodeToString(append(b, t.after.ID...))
}

func parsePageToken(s string) (t pageToken, err error) {
	if s == "" {
		return t, nil
	}
	bad := errPageToken()
	b, err := base64.RawURLEncoding.DecodeString(s)
	if err != nil {
		return t, bad
	}
	rev, n := binary.Uvarint(b)
	if n <= 0 {
		return t, bad
	}
	kind, m := binary.Uvarint(b[n:])
	if m <= 0 || kind > uint64(slices.Max(resource.Kinds())) {
		return t, bad
	}
	return pageToken{revision: rev, after: resource.Key{Kind: musterv1.Kind(kind), ID: string(b[n+m:])}}, nil
}
