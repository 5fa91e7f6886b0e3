package admin

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

const (
	// MaxChanges bounds one transaction: 50,000 services with their routes and consumers fit.
	MaxChanges = 400_000
	// MaxTransaction bounds the bytes of one transaction, which is one entry of the log.
	MaxTransaction = 60 << 20
	// MaxRequest is how many bytes of a transaction fit into one request, 1 MiB below the
	// limit of the admin port. Larger ones need CommitInParts.
	MaxRequest = 7 << 20
	// maxViolations bounds the problems in one answer, which is sent in HTTP/2 trailers.
	maxViolations = 200
)

// checkShape checks a request without its group, and normalises its changes in place.
func checkShape(req *musterv1.CommitRequest) error {
	var vs []violation
	if len(req.GetMessage()) > state.MaxMessage {
		vs = append(vs, violation{"message", resource.CodeTooLarge, fmt.Sprintf("is longer than %d bytes", state.MaxMessage), ""})
	}
	if req.GetExpectedObjects() != nil && req.ExpectedRevision == nil {
		vs = append(vs, objectsWithoutRevision())
	}
	if n := len(req.GetChanges()); n > MaxChanges {
		return &invalidError{append(vs, violation{"changes", resource.CodeTooLarge,
			fmt.Sprintf("has %d changes; the limit is %d", n, MaxChanges), "split the transaction"})}
	}
	if n := proto.Size(req); n > MaxTransaction {
		return &invalidError{append(vs, violation{"changes", resource.CodeTooLarge,
			fmt.Sprintf("is %d bytes; the limit is %d", n, MaxTransaction), "split the transaction"})}
	}
	first := map[resource.Key]int{}
	for i, c := range req.GetChanges() {
		path := fmt.Sprintf("changes[%d]", i)
		var key resource.Key
		switch a := c.GetAction().(type) {
		case *musterv1.Change_Put:
			key = resource.KeyOf(a.Put)
			if key.Kind == musterv1.Kind_KIND_UNSPECIFIED {
				vs = append(vs, violation{path + ".put", resource.CodeRequired, "has no resource", "set one of its kinds, for example route"})
				continue
			}
			resource.Normalize(a.Put)
			if len(c.GetForm()) > state.MaxForm {
				vs = append(vs, violation{path + ".form", resource.CodeTooLarge, fmt.Sprintf("is longer than %d bytes", state.MaxForm), ""})
			}
		case *musterv1.Change_Delete:
			key = resource.KeyFromProto(a.Delete)
			if resource.KindName(key.Kind) == "unknown" || key.ID == "" {
				vs = append(vs, violation{path + ".delete", resource.CodeRequired, "needs a known kind and an id", ""})
				continue
			}
			if a.Delete.GetDisplayName() != "" { // of an earlier response; it must not reach the log
				a.Delete = key.Proto()
			}
		default:
			vs = append(vs, violation{path, resource.CodeRequired, "neither put nor delete is set", ""})
			continue
		}
		if j, twice := first[key]; twice {
			vs = append(vs, violation{path, resource.CodeDuplicate, fmt.Sprintf("%s is already changed by changes[%d]", key, j), "change each resource once"})
		} else {
			first[key] = i
		}
	}
	if len(vs) > 0 {
		return &invalidError{bounded(vs)}
	}
	return nil
}

// checkReferences checks that the changed objects fit those that they refer to, and those
// that refer to them.
func (s *Service) checkReferences(after state.View, diff []state.Change) resource.Problems {
	lookup := func(k resource.Key) (*musterv1.Resource, bool) {
		e, ok := after.Get(k)
		if !ok {
			return nil, false
		}
		return e.Resource, true
	}
	return resource.Mismatches(lookup, append(keysOf(diff), referrers(after, diff)...))
}

func keysOf(diff []state.Change) []resource.Key {
	keys := make([]resource.Key, len(diff))
	for i, c := range diff {
		keys[i] = c.Key
	}
	return keys
}

// referrers returns the stream routes of changed services, and the routes of those that changed their
// type: their references may be invalid now. The state machine checks all other references.
func referrers(after state.View, diff []state.Change) []resource.Key {
	var keys []resource.Key
	for _, c := range diff {
		if c.Before == nil || c.After == nil || c.Key.Kind != musterv1.Kind_KIND_SERVICE {
			continue
		}
		if c.Before.Resource.GetService().GetType() != c.After.Resource.GetService().GetType() {
			for e := range after.RoutesOf(c.Key.ID) {
				keys = append(keys, e.Key)
			}
		}
		for e := range after.StreamRoutesOf(c.Key.ID) {
			keys = append(keys, e.Key)
		}
	}
	return keys
}

// violationsOf gives each problem a path: that of the change of its object, or the object's
// key when the request does not change it.
func violationsOf(problems resource.Problems, changes []*musterv1.Change) []violation {
	index := map[resource.Key]int{}
	for i, c := range changes {
		if c.GetPut() != nil {
			index[resource.KeyOf(c.GetPut())] = i
		} else {
			index[resource.KeyFromProto(c.GetDelete())] = i
		}
	}
	vs := make([]violation, 0, len(problems))
	for _, p := range problems {
		i, touched := index[p.Object]
		switch {
		case strings.HasPrefix(p.Path, "changes["):
			vs = append(vs, violationAt("", p))
		case !touched && p.Object != (resource.Key{}):
			vs = append(vs, violationAt(p.Object.String(), p))
		case !touched:
			vs = append(vs, violationAt("", p))
		case changes[i].GetPut() != nil:
			vs = append(vs, violationAt(putPath(i, p.Object), p))
		default:
			vs = append(vs, violationAt(fmt.Sprintf("changes[%d].delete", i), resource.Problem{
				Code: p.Code, Message: p.Message, Hint: p.Hint,
			}))
		}
	}
	return bounded(vs)
}

func putPath(i int, key resource.Key) string {
	return fmt.Sprintf("changes[%d].put.%s", i, resource.KindName(key.Kind))
}

func violationAt(prefix string, p resource.Problem) violation {
	field := p.Path
	switch {
	case field == "":
		field = prefix
	case prefix != "" && strings.HasPrefix(field, "["):
		field = prefix + field
	case prefix != "":
		field = prefix + "." + field
	}
	return violation{field: field, code: p.Code, message: p.Message, hint: p.Hint}
}

func bounded(vs []violation) []violation {
	if len(vs) <= maxViolations {
		return vs
	}
	more := violation{code: resource.CodeTooLarge, message: fmt.Sprintf("%d more problems are not listed", len(vs)-maxViolations)}
	return append(vs[:maxViolations:maxViolations], more)
}
