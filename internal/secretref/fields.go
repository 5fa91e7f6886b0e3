package secretref

import (
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Fields are the paths of the fields in an object that refer to secrets.
type Fields []string

// In returns those of an object.
func In(r *musterv1.Resource) (fields Fields) {
	if len(resource.SecretRefs(r)) == 0 {
		return nil
	}
	for _, d := range resource.DiffFields(r, resource.WithSecrets(r, func(ref string) (string, bool) { return ref + " resolved", true })) {
		if list, _, found := strings.Cut(d.Path, ".regex_uri["); found { // a replacement is checked against its expression
			d.Path = list + ".regex_uri"
		}
		fields = append(fields, d.Path)
	}
	return fields
}

// Has reports whether a path is that of one of the fields, of a part of one, or of a list or object in a plugin that holds one.
func (f Fields) Has(path string) bool {
	return slices.ContainsFunc(f, func(field string) bool {
		return Within(path, field) || (strings.Count(path, ".") > 1 && Within(field, path))
	})
}

// Within reports whether a path is another, or leads through it.
func Within(path, outer string) bool {
	rest, found := strings.CutPrefix(path, outer)
	return found && (rest == "" || rest[0] == '.' || rest[0] == '[')
}

// minPart is the length from which a part of a secret counts as quoted.
const minPart = 4

// Hide returns a problem of an object with these fields so that it quotes none of the secrets.
func (f Fields) Hide(p resource.Problem, secrets []string) resource.Problem {
	for _, secret := range secrets {
		quotes := func(text string) bool {
			for i := range max(1, len(text)-minPart+1) {
				if part := text[i:min(len(text), i+minPart)]; part != "" && strings.Contains(secret, part) {
					return true
				}
			}
			return secret != "" && len(secret) < minPart && strings.Contains(text, secret)
		}
		if f.Has(p.Path) && quotes(p.Message) {
			p.Message = "the secret's value is not valid or not fully supported here"
		}
		if f.Has(p.Path) && quotes(p.Hint) {
			p.Hint = ""
		}
		if len(secret) >= minPart {
			p.Message, p.Hint = strings.ReplaceAll(p.Message, secret, "***"), strings.ReplaceAll(p.Hint, secret, "***")
		}
	}
	return p
}
