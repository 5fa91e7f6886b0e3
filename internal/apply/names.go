package apply

import (
	"cmp"
	"regexp"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// generated matches an id that was derived from a name; see [resource.GeneratedID]. Users know
// such an object by its name.
var generated = regexp.MustCompile(`^[0-9a-f]{40}$`)

// Names maps keys to what users call the objects: `route/orders`, whatever the route's id is.
type Names map[resource.Key]string

// NamesOf returns the names of resources.
func NamesOf(rs []*musterv1.Resource) Names {
	n := Names{}
	for _, r := range rs {
		n.Learn(r)
	}
	return n
}

// Of returns the object's name if it is known, else its key.
func (n Names) Of(key resource.Key) string {
	if name := n[key]; name != "" {
		return name
	}
	return key.String()
}

// Learn adds the name of an object whose id is generated.
func (n Names) Learn(r *musterv1.Resource) {
	if r.GetKind() == nil {
		return
	}
	key := resource.KeyOf(r)
	parent, id := "", key.ID
	if i := strings.LastIndexByte(id, '/'); i >= 0 {
		parent, id = id[:i+1], id[i+1:]
	}
	name := NameField(r)
	if ssl := r.GetSsl(); ssl != nil {
		name = strings.Join(ssl.GetSnis(), ",")
	}
	if generated.MatchString(id) && name != "" && name != "-" {
		n[key] = resource.KindName(key.Kind) + "/" + parent + name
	}
}

// LearnChanges adds the names of changed objects, if the changes have bodies.
func (n Names) LearnChanges(changes []*musterv1.ResourceChange) Names {
	for _, ch := range changes {
		n.Learn(ch.GetBefore())
		n.Learn(ch.GetAfter())
	}
	return n
}

// generatedKey finds the key of an object with a generated id in a warning.
var generatedKey = regexp.MustCompile(`\b[a-z_]+/[0-9a-f]{40}\b`)

// In returns a warning with names in place of keys.
func (n Names) In(warning string) string {
	return generatedKey.ReplaceAllStringFunc(warning, func(text string) string {
		key, _ := resource.ParseKey(text)
		return cmp.Or(n[key], text)
	})
}

// NameField returns the name field of an object, or "" if its kind has none.
func NameField(r *musterv1.Resource) string {
	switch {
	case r.GetService() != nil:
		return r.GetService().GetName()
	case r.GetRoute() != nil:
		return r.GetRoute().GetName()
	case r.GetUpstream() != nil:
		return r.GetUpstream().GetName()
	case r.GetPluginConfig() != nil:
		return r.GetPluginConfig().GetName()
	case r.GetListener() != nil:
		return r.GetListener().GetName()
	case r.GetConsumerGroup() != nil:
		return r.GetConsumerGroup().GetName()
	case r.GetStreamRoute() != nil:
		return r.GetStreamRoute().GetName()
	case r.GetCredential() != nil:
		return r.GetCredential().GetName()
	case r.GetXdsResource() != nil:
		return r.GetXdsResource().GetName()
	}
	return ""
}

// IsGenerated reports whether an id was derived from a name.
func IsGenerated(id string) bool { return generated.MatchString(id) }

// GeneratedKeys returns the keys with generated ids that a text mentions.
func GeneratedKeys(text string) (keys []resource.Key) {
	for _, match := range generatedKey.FindAllString(text, -1) {
		if key, err := resource.ParseKey(match); err == nil {
			keys = append(keys, key)
		}
	}
	return keys
}
