package display

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// ownID matches the paths of an object's id, and of the ids of a service's upstreams.
var ownID = regexp.MustCompile(`^(upstreams\[\d+\]\.)?id$`)

// Fields is [resource.DiffFields] for people. References have display names, and a derived id that comes or goes
// with its object is left out. A reference keeps its ids if it moves between objects of the same name.
func (n Namer) Fields(before, after *musterv1.Resource) []resource.FieldDiff {
	fields := slices.DeleteFunc(resource.DiffFields(before, after), func(f resource.FieldDiff) bool {
		return (f.Before == "" || f.After == "") && IsDerived(strings.Trim(f.Before+f.After, `"`)) && ownID.MatchString(f.Path)
	})
	for i, f := range fields {
		if was, is := n.value(before, f.Path, f.Before), n.value(after, f.Path, f.After); was != is {
			fields[i].Before, fields[i].After = was, is
		}
	}
	return fields
}

// value returns the JSON of a field of r, with a display name if the field refers to an object.
func (n Namer) value(r *musterv1.Resource, path, text string) string {
	id := strings.Trim(text, `"`)
	if !IsDerived(id) {
		return text
	}
	var name string
	if service := cmp.Or(r.GetService().GetId(), r.GetRoute().GetServiceId()); service != "" && (strings.HasSuffix(path, ".upstream_id") || ownID.MatchString(path)) {
		inside := resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: service + "/" + id}
		name = strings.TrimPrefix(Resources([]*musterv1.Resource{r}).Or(n).ask(inside), service+"/")
	}
	for _, ref := range append(resource.References(r), resource.PluginReferences(r)...) {
		if name == "" && ref.To.ID == id && ref.Path == path {
			name = n.ask(ref.To)
		}
	}
	if name == "" && strings.Contains(path, "consumer-restriction.") { // its lists may have the ids of groups, services or routes
		name = n.ask(resource.Key{ID: id})
	}
	if name == "" {
		return text
	}
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(name) // a string and a builder do not fail
	return strings.TrimSpace(out.String())
}
