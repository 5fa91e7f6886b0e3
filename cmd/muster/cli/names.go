package cli

import (
	"cmp"
	"context"
	"regexp"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// generated matches an id that was derived from a name; see [resource.GeneratedID]. Users know
// such an object by its name.
var generated = regexp.MustCompile(`^[0-9a-f]{40}$`)

// names maps keys to what users call the objects: `route/orders`, whatever the route's id is.
type names map[resource.Key]string

// namesOf returns the names of resources.
func namesOf(rs []*musterv1.Resource) names {
	n := names{}
	for _, r := range rs {
		n.learn(r)
	}
	return n
}

// of returns the object's name if it is known, else its key.
func (n names) of(key resource.Key) string {
	if name := n[key]; name != "" {
		return name
	}
	return key.String()
}

func (n names) learn(r *musterv1.Resource) {
	if r.GetKind() == nil {
		return
	}
	key := resource.KeyOf(r)
	parent, id := "", key.ID
	if i := strings.LastIndexByte(id, '/'); i >= 0 {
		parent, id = id[:i+1], id[i+1:]
	}
	name := resourceName(r)
	if ssl := r.GetSsl(); ssl != nil {
		name = strings.Join(ssl.GetSnis(), ",")
	}
	if generated.MatchString(id) && name != "" && name != "-" {
		n[key] = resource.KindName(key.Kind) + "/" + parent + name
	}
}

// learnChanges adds the names of changed objects, if the changes have bodies.
func (n names) learnChanges(changes []*musterv1.ResourceChange) names {
	for _, ch := range changes {
		n.learn(ch.GetBefore())
		n.learn(ch.GetAfter())
	}
	return n
}

// generatedKey finds the key of an object with a generated id in a warning.
var generatedKey = regexp.MustCompile(`\b[a-z_]+/[0-9a-f]{40}\b`)

// in returns a warning with names in place of keys.
func (n names) in(warning string) string {
	return generatedKey.ReplaceAllStringFunc(warning, func(text string) string {
		key, _ := resource.ParseKey(text)
		return cmp.Or(n[key], text)
	})
}

// remarked lists the objects that a data plane refuses or warns of.
func remarked(dp *musterv1.DataPlane) []resource.Key {
	var keys []resource.Key
	for _, r := range dp.GetRefusals() {
		if len(r.GetObjects()) > 0 {
			keys = append(keys, resource.KeyFromProto(r.GetObjects()[0]))
		}
	}
	for _, text := range generatedKey.FindAllString(strings.Join(dp.GetWarnings(), " "), -1) {
		if key, err := resource.ParseKey(text); err == nil {
			keys = append(keys, key)
		}
	}
	return keys
}

// refused learns the names of what data planes refuse or warn of. What cannot be asked for keeps
// its key.
func (c *client) refused(ctx context.Context, dps []*musterv1.DataPlane) names {
	const most = 20
	called := names{}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for _, dp := range dps {
		for _, key := range remarked(dp) {
			if _, asked := called[key]; asked || len(called) == most || !generated.MatchString(key.ID[strings.LastIndexByte(key.ID, '/')+1:]) {
				continue
			}
			called[key] = ""
			if resp, err := c.GetResource(ctx, &musterv1.GetResourceRequest{Group: cmp.Or(dp.GetGroup(), c.group), Key: key.Proto()}); err == nil {
				called.learn(resp.GetResource().GetResource())
			}
		}
	}
	return called
}

// find returns an object by its id or its name.
func (c *client) find(ctx context.Context, key resource.Key, revision uint64, reveal bool) (*musterv1.StoredResource, error) {
	resp, err := c.GetResource(ctx, &musterv1.GetResourceRequest{Group: c.group, Key: key.Proto(), Revision: revision, RevealSecrets: reveal, Stale: c.stale})
	if status.Code(err) != codes.NotFound {
		return resp.GetResource(), err
	}
	stored, _, lerr := c.list(ctx, revision, reveal, key.Kind)
	if lerr != nil {
		return nil, err
	}
	var found []*musterv1.StoredResource
	var keys []string
	for _, sr := range stored {
		if own := resource.KeyOf(sr.GetResource()); namesOf([]*musterv1.Resource{sr.GetResource()}).of(own) == key.String() {
			found, keys = append(found, sr), append(keys, own.String())
		}
	}
	switch len(found) {
	case 0:
		return nil, err
	case 1:
		return found[0], nil
	}
	return nil, usagef("%s is ambiguous, %d objects have this name: %s", key, len(found), strings.Join(keys, ", "))
}

// unchanged counts the unchanged objects of a transaction.
func unchanged(changes []*musterv1.ResourceChange) (n int) {
	for _, ch := range changes {
		if ch.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			n++
		}
	}
	return n
}
