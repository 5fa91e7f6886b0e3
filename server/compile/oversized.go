package compile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// MaxResource is how large a resource may be, in bytes: what a message of 4 MiB
// holds besides its own fields. gRPC clients take no larger one, and a resource
// cannot be split.
const MaxResource = 4<<20 - 128<<10

// maxListener is how large listeners and the catch-all may be, which gRPC clients do not get. A filter chain with its
// own filters takes 26 KB, or 60 KB with the shards of API keys. All releases must agree on the limit.
const maxListener = 66 << 20

// isListener reports whether the resource is a listener of data planes other than gRPC clients.
func (r *Resource) isListener() bool {
	return r.TypeURL == wire.ListenerType && (r.Name == ListenerHTTPS || strings.HasPrefix(r.Name, streamPrefix))
}

// maxSize is how large the resource may be, in bytes.
func (r *Resource) maxSize() int {
	if r.isListener() || r.Key == catchAllKey() {
		return maxListener
	}
	return MaxResource
}

// undividedSize returns the bytes of a resource with those of its parts. r may be nil.
func (r *Resource) undividedSize() int {
	if r == nil {
		return 0
	}
	if r.parts == 0 {
		return len(r.Body)
	}
	head, _, _ := wire.CutSeal(r.Body)
	return len(head) + r.parts
}

// isOversized reports whether a resource, which may be nil, is too large. The parts of the catch-all count in their head.
func (r *Resource) isOversized() bool {
	return r != nil && r.undividedSize() > r.maxSize() && !r.isPart()
}

const tooLargeStart = "it makes the xDS resource"

// Oversized returns a problem for each resource that is larger than data planes accept.
func (c *Compiled) Oversized() resource.Problems {
	return slices.DeleteFunc(slices.Clone(c.problems), func(p resource.Problem) bool { return !strings.HasPrefix(p.Message, tooLargeStart) })
}

// tooLarge reports a resource that is too large. If it grew, that is a problem of a changed
// object that it was made from.
func (t *txn) tooLarge(before, after *Resource) {
	var object resource.Key
	origins := after.Origins
	if after.parts > 0 {
		origins = t.originsOfParts()
	}
	for i, k := range origins {
		if _, changed := t.changed[k]; changed || i == 0 {
			object = k
		}
		if _, changed := t.changed[object]; changed {
			break
		}
	}
	hint := "make the object smaller, or spread such objects over several groups"
	switch {
	case after.Key == catchAllKey():
		hint = "all routes without a host or with a wildcard host share that resource: give some of them exact hosts, or spread them over several groups"
	case after.TypeURL == wire.VirtualHostType:
		hint = "it has the routes of that host and path, and all routes without a host or with a wildcard host that its requests may reach " +
			"(" + manual.URL("docs/reference/limits.md#routes-that-share-a-virtual-host") + "): give routes longer literal paths or exact hosts"
	}
	if after.isListener() {
		hint = "a listener can hold about 2,500 ssls with filter chains of their own (" + manual.URL("docs/reference/limits.md") + "): combine several certificates in one, or spread them over several groups"
	}
	if after.isListener() && t.manyKeys {
		hint = "with this many credentials, a listener can hold about 1,100 ssls with filter chains of their own, or half as many with trusted proxies " +
			"(" + manual.URL("docs/reference/limits.md") + "): combine several certificates in one, or spread them over several groups"
	}
	if object.Kind == musterv1.Kind_KIND_CONSUMER && after.Name == "consumer-headers" {
		hint = "it holds the plugins of consumers and their label custom_id: rename that label where no upstream needs it, or spread the consumers over several groups"
	}
	problem := resource.Problem{
		Code: resource.CodeInvalid,
		Message: fmt.Sprintf(tooLargeStart+" %s %s grow to %d bytes, and data planes accept at most %d",
			after.TypeURL[strings.LastIndexByte(after.TypeURL, '.')+1:], after.Name, after.undividedSize(), after.maxSize()),
		Hint: hint,
	}
	if after.undividedSize() > before.undividedSize() {
		t.problem(object, problem)
	}
	t.fail(object, oversized, resource.Problems{problem})
}
