package display

import (
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Selects reports whether a text that a person gives in place of an id means an object: it is its display name, or
// for a route [Namer.WithService]. An object whose id is the text takes precedence.
func (n Namer) Selects(text string, r *musterv1.Resource) bool {
	return Is(r, text) || (strings.HasSuffix(text, "/"+Name(r)) && n.WithService(r) == text)
}

// WithService returns `SERVICE/NAME` for a route or stream route of a service, and "" for other objects.
func (n Namer) WithService(r *musterv1.Resource) string {
	service := r.GetRoute().GetServiceId() + r.GetStreamRoute().GetServiceId()
	if service == "" {
		return ""
	}
	return n.Name(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: service}) + "/" + Name(r)
}

// Candidates returns the display names of the objects that a text may select: itself, and what may follow the name
// of a service.
func Candidates(text string) []string {
	names := []string{text}
	const longest = 256 // of either name, which may be an id
	for at := max(0, len(text)-longest-1); at < min(len(text), longest+1); at++ {
		if text[at] == '/' {
			names = append(names, text[at+1:])
		}
	}
	return names
}
