package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/listing"
)

// ListRevisions implements AdminService.
func (s *Service) ListRevisions(ctx context.Context, req *musterv1.ListRevisionsRequest) (*musterv1.ListRevisionsResponse, error) {
	if err := checkList(req.GetSearch(), 0); err != nil {
		return nil, toStatus(err)
	}
	object := resource.KeyFromProto(req.GetObject())
	if req.Object != nil && (resource.KindName(object.Kind) == "unknown" || object.ID == "") {
		return nil, toStatus(&state.InvalidError{Field: "object", Reason: "needs a known kind and an id"})
	}
	newest, err := strconv.ParseUint(req.GetPageToken(), 10, 64) // the first revision of the page
	if req.GetPageToken() == "" {
		newest = math.MaxUint64
	} else if err != nil {
		return nil, toStatus(errPageToken())
	}
	g, err := s.readGroup(ctx, req.GetGroup(), req.GetStale())
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.ListRevisionsResponse{OmittedChanges: map[uint64]uint32{}, Owners: map[uint64]string{}}
	search := listing.NewSearch(req.GetSearch())
	for rev := range g.Revisions() {
		if rev.GetRevision() > newest {
			continue
		}
		total := len(rev.GetChanges())
		if req.Object != nil {
			change := g.ChangeOf(rev.GetRevision(), object)
			if change == nil {
				continue
			}
			rev = shallowCopy(rev)
			rev.Changes = []*musterv1.ResourceChange{change}
		}
		if !search.Revision(rev) {
			continue
		}
		if n := req.GetLimit(); n > 0 && len(resp.Revisions) == int(n) {
			resp.NextPageToken = strconv.FormatUint(rev.GetRevision(), 10)
			break
		}
		if n := uint32(len(rev.GetChanges())); req.MaxChanges != nil && n > req.GetMaxChanges() {
			rev = withFirstChanges(rev, int(req.GetMaxChanges()))
		}
		if omitted := total - len(rev.GetChanges()); omitted > 0 {
			resp.OmittedChanges[rev.GetRevision()] = uint32(omitted)
		}
		if name := ownerOfRevision(g, rev.GetRevision()); name != "" {
			resp.Owners[rev.GetRevision()] = name
		}
		resp.Revisions = append(resp.Revisions, rev)
	}
	return resp, nil
}

// ownerOfRevision returns the first owner among the objects that a revision changed; empty if there is none.
func ownerOfRevision(g *state.Group, revision uint64) (name string) {
	for _, e := range g.Edits(revision) {
		name = cmp.Or(name, e.Owner())
	}
	return name
}

// withFirstChanges returns a shallow copy of a revision with at most n changes.
func withFirstChanges(rev *musterv1.Revision, n int) *musterv1.Revision {
	short := shallowCopy(rev)
	short.Changes = rev.GetChanges()[:min(n, len(rev.GetChanges()))]
	return short
}

// shallowCopy returns a message that shares the values of its fields with m.
func shallowCopy[M proto.Message](m M) M {
	copied := m.ProtoReflect().New()
	m.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		copied.Set(f, v)
		return true
	})
	return copied.Interface().(M)
}

// DiffRevisions implements AdminService.
func (s *Service) DiffRevisions(ctx context.Context, req *musterv1.DiffRevisionsRequest) (*musterv1.DiffRevisionsResponse, error) {
	resp, err := s.diffRevisions(ctx, req)
	return resp, toStatus(err)
}

func (s *Service) diffRevisions(ctx context.Context, req *musterv1.DiffRevisionsRequest) (*musterv1.DiffRevisionsResponse, error) {
	if err := checkList("", req.GetPageSize()); err != nil {
		return nil, err
	}
	g, err := s.readGroup(ctx, req.GetGroup(), req.GetStale())
	if err != nil {
		return nil, err
	}
	to, token := req.GetTo(), req.GetPageToken()
	if token != "" { // later pages compare with the revision of the first
		var first string
		first, token, _ = strings.Cut(token, ".")
		if to, err = strconv.ParseUint(first, 10, 64); err != nil || token == "" {
			return nil, errPageToken()
		}
	}
	if to == 0 {
		to = g.Revision()
	}
	for _, rev := range []uint64{req.GetFrom(), to} {
		if rev != 0 {
			if _, _, err := viewAt(g, rev); err != nil {
				return nil, err
			}
		}
	}
	changes, ok := g.Changes(req.GetFrom(), to)
	if !ok {
		return nil, &state.TrimmedError{Group: g.ID(), Revision: min(req.GetFrom(), to), Oldest: g.Oldest()}
	}
	changes = slices.DeleteFunc(changes, func(c state.Change) bool { return c.Result() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED })
	resp := &musterv1.DiffRevisionsResponse{From: req.GetFrom(), To: to, Total: uint32(len(changes))}
	key := func(c state.Change) string { return fmt.Sprintf("%03d%s", c.Key.Kind, c.Key.ID) }
	if changes, resp.NextPageToken, err = listing.Page(changes, key, req.GetPageSize(), token); err != nil {
		return nil, errPageToken()
	}
	if resp.GetNextPageToken() != "" {
		resp.NextPageToken = fmt.Sprint(to, ".", resp.GetNextPageToken())
	}
	for _, c := range changes {
		resp.Changes = append(resp.Changes, c.Proto(true))
	}
	redactAll(resp.Changes)
	return resp, nil
}
