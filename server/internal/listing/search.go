package listing

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Search holds words in lower case. Something matches if each word is part of one of its texts.
type Search []string

// NewSearch splits a query into words.
func NewSearch(query string) Search { return strings.Fields(strings.ToLower(query)) }

func (s Search) in(texts []string) bool {
	all := strings.ToLower(strings.Join(texts, "\n"))
	return !slices.ContainsFunc(s, func(word string) bool { return !strings.Contains(all, word) })
}

// Group reports whether a group matches.
func (s Search) Group(g *musterv1.Group) bool {
	return len(s) == 0 || s.in(appendLabels([]string{g.GetId(), g.GetName(), g.GetDescription()}, g.GetLabels()))
}

func appendLabels(texts []string, labels map[string]string) []string {
	for name, value := range labels {
		texts = append(texts, name+"="+value)
	}
	return texts
}

// appendKey adds a key with its id, and with its display name if it has one.
func appendKey(texts []string, key *musterv1.ResourceKey) []string {
	if key.GetDisplayName() != "" {
		texts = append(texts, display.Title(key))
	}
	return append(texts, resource.KeyFromProto(key).String())
}

// Revision reports whether a revision matches.
func (s Search) Revision(r *musterv1.Revision) bool {
	if len(s) == 0 {
		return true
	}
	texts := []string{r.GetAuthor(), r.GetMessage()}
	for _, c := range r.GetChanges() {
		texts = appendKey(texts, c.GetKey())
	}
	return s.in(texts)
}

// DataPlane reports whether a data plane matches.
func (s Search) DataPlane(dp *musterv1.DataPlane) bool {
	if len(s) == 0 {
		return true
	}
	texts := []string{dp.GetId(), dp.GetGroup(), dp.GetAddress(), dp.GetHostname(), dp.GetUserAgent(), dp.GetServer()}
	for _, hop := range dp.GetHops() {
		texts = append(texts, hop.GetRelay())
	}
	for _, r := range dp.GetRefusals() {
		for _, key := range r.GetObjects() {
			texts = appendKey(texts, key)
		}
	}
	return s.in(texts)
}
