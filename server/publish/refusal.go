package publish

import (
	"bytes"
	"cmp"
	"regexp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// TraceRefusal traces an xDS resource that a data plane refused to the objects it was compiled
// from, likeliest first, and to the newest revision that changed one of them. During a
// rollout it assumes the stable side; see TraceRefusalOf.
func (p *Publisher) TraceRefusal(group string, refused *musterv1.Refusal) ([]resource.Key, *musterv1.Revision, bool) {
	return p.TraceRefusalOf(group, "", refused)
}

// TraceRefusalOf is TraceRefusal on the side of a data plane. A resource that only the candidate has in this
// form is traced to the revision that started the rollout.
func (p *Publisher) TraceRefusalOf(group, node string, refused *musterv1.Refusal) ([]resource.Key, *musterv1.Revision, bool) {
	g := p.group(group)
	if g == nil {
		return nil, nil, false
	}
	pub := g.current.Load()
	if pub == nil {
		return nil, nil, false
	}
	typeURL, name := refused.GetTypeUrl(), refused.GetResourceName()
	r, differs := findResource(pub.snap, node, typeURL, name)
	if proxyless := g.proxyless.current.Load(); r == nil && proxyless != nil {
		r, differs = findResource(proxyless.snap, node, typeURL, name)
	}
	if r == nil {
		return nil, nil, false
	}
	if differs && pub.group.Rollout() != nil {
		objects, rev := traceStaged(pub.group, r, refused.GetDetail())
		return objects, rev, true
	}
	view, rev, origins := pub.group.Stable().View(), &musterv1.Revision{}, r.Origins
	for _, key := range origins {
		if e, ok := view.Get(key); ok && e.Revision >= rev.GetRevision() {
			rev.Revision, rev.Author = e.Revision, e.Author
		}
	}
	// A state-of-the-world client has every virtual host inline in its route configuration:
	// the cause can be any object that the revision changed.
	inline := typeURL == wire.RouteConfigurationType && name == compile.RouteConfig && refused.GetRevision() > rev.GetRevision()
	if inline || rev.GetRevision() == 0 {
		rev.Revision, rev.Author = refused.GetRevision(), ""
	}
	info, ok := pub.group.RevisionInfo(rev.GetRevision())
	if !ok {
		return likeliest(view, origins, refused.GetDetail()), rev, true
	}
	rev.Epoch, rev.CommittedAt, rev.Message = info.GetEpoch(), info.GetCommittedAt(), info.GetMessage()
	if rev.GetAuthor() == "" {
		rev.Author = info.GetAuthor()
	}
	if inline {
		origins = slices.Clone(origins)
		for _, c := range info.GetChanges()[:min(len(info.GetChanges()), maxSuspects)] {
			origins = append(origins, resource.KeyFromProto(c.GetKey()))
		}
	}
	return likeliest(view, origins, refused.GetDetail()), rev, true
}

// findResource finds an xDS resource in any view of a data plane's side, or else of the stable side. differs
// is set if it is not the same on both.
func findResource(snap *snapshot.Snapshot, node, typeURL, name string) (r *snapshot.Resource, differs bool) {
	for _, client := range []compile.View{compile.ViewDelta, compile.ViewSotW, compile.ViewGRPC} {
		view := snapshot.View{Client: client, Parts: wire.IsCatchAllPart(name)}
		own, _ := snap.For(node).Set(typeURL, view).Get(name)
		stable, _ := snap.Set(typeURL, view).Get(name)
		r, differs = cmp.Or(r, own, stable), differs || !own.SameContent(stable)
		if r != nil && snap.For(node) == snap {
			break
		}
	}
	return r, differs
}

// traceStaged returns the staged objects behind a resource of the candidate, or all if none is among its
// origins, and the revision that started the rollout.
func traceStaged(g *state.Group, r *snapshot.Resource, detail string) ([]resource.Key, *musterv1.Revision) {
	rollout := g.Rollout()
	var all []resource.Key
	staged := map[resource.Key]bool{}
	for _, k := range rollout.GetStaged() {
		key := resource.KeyFromProto(k)
		all, staged[key] = append(all, key), true
	}
	objects := slices.DeleteFunc(slices.Clone(r.Origins), func(k resource.Key) bool { return !staged[k] })
	if len(objects) == 0 || r.TypeURL == wire.RouteConfigurationType { // which may have the virtual hosts inline
		objects = all
	}
	return likeliest(g.View(), objects, detail), &musterv1.Revision{
		Revision: rollout.GetId(), Epoch: rollout.GetEpoch(), Author: rollout.GetAuthor(), CommittedAt: rollout.GetStartedAt(), Message: rollout.GetMessage(),
	}
}

// maxSuspects bounds the objects that are searched for the words of a refusal: a fleet may
// refuse thousands of times.
const maxSuspects = 64

var (
	quoted = regexp.MustCompile(`'[^']{4,}'|"[^"]{4,}"`)
	// word matches text that compiling copies unchanged.
	word = regexp.MustCompile(`[0-9A-Za-z_][0-9A-Za-z_.-]{2,}[0-9A-Za-z_]`)
)

// likeliest sorts the objects behind a resource by how many of the words that the refusal
// quotes they contain. The sort is stable.
func likeliest(view state.View, origins []resource.Key, detail string) []resource.Key {
	if len(origins) < 2 {
		return origins
	}
	var words [][]byte
	for _, q := range quoted.FindAllString(detail, maxSuspects) {
		for _, w := range word.FindAllString(q, maxSuspects) {
			words = append(words, []byte(w))
		}
	}
	if len(words) == 0 {
		return origins
	}
	words = words[:min(len(words), maxSuspects)]
	found := map[resource.Key]int{}
	for _, key := range origins[:min(len(origins), maxSuspects)] {
		e, ok := view.Get(key)
		if !ok {
			continue
		}
		text, err := proto.Marshal(e.Resource)
		if err != nil {
			continue
		}
		for _, w := range words {
			if bytes.Contains(text, w) {
				found[key]++
			}
		}
	}
	origins = slices.Clone(origins)
	slices.SortStableFunc(origins, func(a, b resource.Key) int { return cmp.Compare(found[b], found[a]) })
	return origins
}
