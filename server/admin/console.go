package admin

import (
	"context"
	"fmt"
	"iter"
	"regexp"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/listing"
)

// The limits that console.proto states.
const (
	maxReferrers      = 20
	maxCheckedText    = 1 << 20
	maxDescribed      = 100
	maxDescribedBytes = 4 << 20
)

// GetObjectText implements ConsoleService.
func (s *Service) GetObjectText(ctx context.Context, req *musterv1.GetObjectTextRequest) (*musterv1.GetObjectTextResponse, error) {
	key := resource.KeyFromProto(req.GetKey())
	if resource.KindName(key.Kind) == "unknown" || key.ID == "" {
		return nil, toStatus(requiredField("key"))
	}
	g, err := s.readGroup(ctx, req.GetGroup(), req.GetStale())
	if err != nil {
		return nil, toStatus(err)
	}
	e, ok := g.View().Get(key)
	if !ok {
		return nil, toStatus(&state.NotFoundError{Group: g.ID(), Key: key})
	}
	text, err := textOf(resource.Redact(e.Resource))
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.GetObjectTextResponse{Text: text, Revision: e.Revision, Author: e.Author, Key: display.Key(e.Resource), Owner: e.Owner()}
	for r := range dependents(g.View(), key) {
		resp.ReferrerCount++
		if resp.GetReferrerCount() <= maxReferrers {
			resp.Referrers = append(resp.Referrers, resource.Stub(r.Resource))
			resp.ReferrerKeys = append(resp.ReferrerKeys, display.Key(r.Resource))
		}
	}
	if end := listing.Life(e).End; !end.IsZero() {
		resp.ExpiresAt = timestamppb.New(end)
	}
	return resp, nil
}

// dependents yields the objects that refer to an object or belong to it.
func dependents(view state.View, key resource.Key) iter.Seq[*state.Entry] {
	lists := []iter.Seq[*state.Entry]{view.Referrers(key)}
	if key.Kind == musterv1.Kind_KIND_SERVICE {
		lists = append(lists, view.RoutesOf(key.ID), view.StreamRoutesOf(key.ID))
	}
	if key.Kind == musterv1.Kind_KIND_CONSUMER {
		lists = append(lists, view.Credentials(key.ID))
	}
	return func(yield func(*state.Entry) bool) {
		for _, list := range lists {
			for e := range list {
				if !yield(e) {
					return
				}
			}
		}
	}
}

// textOf returns an object as a file that keeps its id when its name is edited. Of nil it is empty.
func textOf(r *musterv1.Resource) (string, error) {
	if r.GetKind() == nil {
		return "", nil
	}
	text, err := resource.Encoder{IDs: true}.File([]*musterv1.Resource{r})
	return string(text), err
}

// CheckText implements ConsoleService.
func (s *Service) CheckText(ctx context.Context, req *musterv1.CheckTextRequest) (*musterv1.CheckTextResponse, error) {
	if len(req.GetText()) > maxCheckedText {
		return nil, toStatus(&state.InvalidError{Field: "text", Reason: "is larger than 1 MiB; use muster apply"})
	}
	g, err := s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.CheckTextResponse{}
	file, problems := resource.Decoder{Small: true}.File("text", []byte(req.GetText()))
	if file != nil {
		size := 0
		for _, r := range file.Resources {
			size += proto.Size(r)
		}
		if size > 4*maxCheckedText {
			return nil, toStatus(&state.InvalidError{Field: "text", Reason: "expands to more than 4 MiB through its aliases; use muster apply"})
		}
		problems = append(problems, file.Positions.Locate(display.Resolve(file.Resources, s.lookupIn(g)))...)
		problems = append(problems, s.validateFile(file, g.View())...)
		if refused, _ := problems.Warnings(); len(refused) == 0 {
			for _, r := range file.Resources {
				if route := r.GetRoute(); mayBeClamped(route) { // the text means this very value
					route.WidePriority = int64(route.GetPriority())
				}
				resp.Changes = append(resp.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
			}
			found, err := s.loadText(ctx, g, resp.GetChanges())
			if err != nil {
				return nil, toStatus(err)
			}
			problems = append(problems, file.Positions.Locate(found)...)
			if refused, _ := found.Warnings(); len(refused) > 0 {
				resp.Changes = nil
			}
		}
		for _, p := range req.GetReported()[:min(len(req.GetReported()), maxViolations+1)] {
			if located := locateReported(file, p); !hasProblem(problems, located) {
				problems = append(problems, located)
			}
		}
	}
	problems.Sort()
	names := s.namesWith(g.ID(), resp.GetChanges())
	for _, p := range problems {
		resp.Problems = append(resp.Problems, &musterv1.TextProblem{
			Field: names.In(p.Path), Message: names.In(p.Message), Hint: names.In(p.Hint), Warning: p.Warning, Line: uint32(p.Line), Column: uint32(p.Column),
		})
	}
	return resp, nil
}

// validateFile validates the objects of a file. As in a commit, a problem that the stored object
// has too is only a warning.
func (s *Service) validateFile(file *resource.File, view state.View) resource.Problems {
	validator := s.validator(view, plan.New(file.Resources, nil, nil).Puts)
	validator.Masked = true
	problems, old := validator.File(file), map[resource.Key]resource.Problems{}
	for i, p := range problems {
		if _, done := old[p.Object]; !done {
			if e, ok := view.Get(p.Object); ok {
				old[p.Object] = validator.Resource(resource.Redact(e.Resource))
			}
		}
		problems[i].Warning = p.Warning || hasProblem(old[p.Object], p)
	}
	return problems
}

// putField matches what putPath returns, and the field after it.
var putField = regexp.MustCompile(`^changes\[(\d+)\]\.put\.[a-z_]+\.?(.*)$`)

// locateReported finds the position of a problem that Commit reported for the objects of a file.
func locateReported(file *resource.File, reported *musterv1.TextProblem) resource.Problem {
	p := resource.Problem{Path: reported.GetField(), Message: reported.GetMessage(), Hint: reported.GetHint(), Warning: reported.GetWarning()}
	if m := putField.FindStringSubmatch(p.Path); m != nil {
		if i, err := strconv.Atoi(m[1]); err == nil && i < len(file.Resources) {
			p.Object, p.Path = resource.KeyOf(file.Resources[i]), m[2]
			return file.Positions.Locate(resource.Problems{p})[0]
		}
	}
	return p
}

// DescribeChanges implements ConsoleService.
func (s *Service) DescribeChanges(ctx context.Context, req *musterv1.DescribeChangesRequest) (*musterv1.DescribeChangesResponse, error) {
	if len(req.GetChanges()) > maxDescribed || proto.Size(req) > maxDescribedBytes {
		return nil, toStatus(&state.InvalidError{Field: "changes", Reason: "has more than 100 changes or 4 MiB"})
	}
	g, err := s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	names := display.Changes(req.GetChanges()).Or(namesOf(g))
	resp := &musterv1.DescribeChangesResponse{}
	for i, c := range req.GetChanges() {
		d := &musterv1.ChangeDescription{CertificatesBefore: leavesOf(c.GetBefore()), CertificatesAfter: leavesOf(c.GetAfter())}
		if d.Before, err = textOf(c.GetBefore()); err == nil {
			d.After, err = textOf(c.GetAfter())
		}
		if err != nil {
			return nil, toStatus(&state.InvalidError{Field: fmt.Sprintf("changes[%d]", i), Reason: err.Error()})
		}
		for _, f := range names.Fields(c.GetBefore(), c.GetAfter()) {
			d.Fields = append(d.Fields, &musterv1.FieldChange{Path: f.Path, Before: f.Before, After: f.After})
		}
		resp.Descriptions = append(resp.Descriptions, d)
	}
	return resp, nil
}

// leavesOf describes the certificates of an ssl. Other objects have none.
func leavesOf(r *musterv1.Resource) (leaves []*musterv1.CertificateSummary) {
	for _, chain := range certificate.Of(r.GetSsl()).Chains() {
		leaf := chain[0]
		leaves = append(leaves, &musterv1.CertificateSummary{
			Names: leaf.DNSNames, Issuer: leaf.Issuer.CommonName, ExpiresAt: timestamppb.New(leaf.NotAfter), Algorithm: leaf.PublicKeyAlgorithm.String(),
		})
	}
	return leaves
}
