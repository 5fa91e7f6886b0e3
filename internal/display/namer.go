package display

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Namer returns the display name of an object with a derived id, or "" if it does not know the object. It is
// also asked for keys without a kind, which stand for any kind, and for the upstreams inside a service, as
// upstreams with the id `SERVICE/ID`. The nil Namer knows nothing.
type Namer func(resource.Key) string

// Among returns the Namer of the objects that get finds. get returns nil for others.
func Among(get func(resource.Key) *musterv1.Resource) Namer {
	return func(key resource.Key) string {
		owner, id := splitOwner(key.ID)
		var r *musterv1.Resource
		switch {
		case key.Kind == musterv1.Kind_KIND_UNSPECIFIED:
			for _, kind := range resource.Kinds() {
				r = cmp.Or(r, get(resource.Key{Kind: kind, ID: key.ID}))
			}
		case key.Kind == musterv1.Kind_KIND_UPSTREAM && owner != "":
			inside := get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: owner[:len(owner)-1]}).GetService().GetUpstreams()
			if i := slices.IndexFunc(inside, func(u *musterv1.Upstream) bool { return u.GetId() == id }); i >= 0 {
				return owner + Name(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: inside[i]}})
			}
		default:
			r = get(key)
		}
		return Name(r)
	}
}

// Objects returns the Namer of what get returns for each element. It indexes them when it is first called.
func Objects[T any](all []T, get func(T) *musterv1.Resource) Namer {
	index := sync.OnceValue(func() map[resource.Key]*musterv1.Resource {
		index := make(map[resource.Key]*musterv1.Resource, len(all))
		for _, one := range all {
			r := get(one)
			index[resource.KeyOf(r)] = r
		}
		return index
	})
	return Among(func(key resource.Key) *musterv1.Resource { return index()[key] })
}

// Resources returns the Namer of a list of objects.
func Resources(all []*musterv1.Resource) Namer {
	return Objects(all, func(r *musterv1.Resource) *musterv1.Resource { return r })
}

// Keys returns the Namer of the display names in what get returns for each element, which may be nil.
func Keys[T any](all []T, get func(T) *musterv1.ResourceKey) Namer {
	index := sync.OnceValue(func() map[resource.Key]string {
		index := map[resource.Key]string{}
		for _, one := range all {
			if key := get(one); key.GetDisplayName() != "" {
				index[resource.KeyFromProto(key)] = key.GetDisplayName()
			}
		}
		return index
	})
	return func(key resource.Key) string { return index()[key] }
}

// Changes returns the Namer of changed objects. It uses the display names in their keys, or else their bodies.
func Changes(all []*musterv1.ResourceChange) Namer {
	return Keys(all, (*musterv1.ResourceChange).GetKey).
		Or(Objects(all, (*musterv1.ResourceChange).GetAfter)).Or(Objects(all, (*musterv1.ResourceChange).GetBefore))
}

// Stored returns the Namer of listed objects. A listing with digests has too few fields to describe an object
// without a name, so that one stays unknown.
func Stored(all []*musterv1.StoredResource) Namer {
	return Objects(all, func(sr *musterv1.StoredResource) *musterv1.Resource {
		r := sr.GetResource()
		if (sr.GetDigest() != nil || sr.GetMaskedDigest() != nil) && ownName(r) == "" {
			return nil
		}
		return r
	})
}

// Or returns a Namer that asks next for what n does not know.
func (n Namer) Or(next Namer) Namer {
	return func(key resource.Key) string {
		if name := n.ask(key); name != "" {
			return name
		}
		return next.ask(key)
	}
}

// Cached returns a Namer that asks n once for each key. It is for one request or command, and one goroutine.
func (n Namer) Cached() Namer {
	known := map[resource.Key]string{}
	return func(key resource.Key) string {
		name, asked := known[key]
		if !asked {
			name = n.ask(key)
			known[key] = name
		}
		return name
	}
}

func (n Namer) ask(key resource.Key) string {
	if n == nil || !Derived(key) {
		return ""
	}
	return n(key)
}

// Name returns an object's display name, or its id if n does not know it.
func (n Namer) Name(key resource.Key) string { return cmp.Or(n.ask(key), key.ID) }

// Key is [Key] for an object that n may know.
func (n Namer) Key(key resource.Key) *musterv1.ResourceKey {
	return &musterv1.ResourceKey{Kind: key.Kind, Id: key.ID, DisplayName: n.ask(key)}
}

// Of is [Title] for an object that n may know.
func (n Namer) Of(key resource.Key) string { return Title(n.Key(key)) }

// Verbatim quotes an id for a message, so that [Namer.In] does not replace it.
func Verbatim(id string) string { return "`" + id + "`" }

// In returns a text with display names in place of the derived ids that n knows, except [Verbatim] ones. The ids may stand
// alone, or in keys and the names of clusters. `route "ID"` and `route ID` become `route/NAME`, which commands accept.
func (n Namer) In(text string) string {
	if !mayMention(text) {
		return text
	}
	var out strings.Builder
	done := 0
	for _, at := range mention.FindAllStringIndex(text, -1) {
		start, end := at[0], at[1]
		word, gap := lastWord(text[:start])
		name := n.after(text[:start-len(gap)-len(word)], word, gap, text[start:end])
		if name == "" || (strings.HasSuffix(text[:start], "`") && strings.HasPrefix(text[end:], "`")) {
			continue
		}
		if kindNamed(word) != 0 && (gap == " " || (gap == ` "` && strings.HasPrefix(text[end:], `"`))) {
			start, end, name = start-len(gap), end+len(gap)-1, "/"+name
		}
		out.WriteString(text[done:start] + name)
		done = end
	}
	return out.String() + text[done:]
}

// after returns the name for an id that follows a text, a word and a gap; "" if it is unknown.
func (n Namer) after(text, word, gap, id string) string {
	key := resource.Key{Kind: kindNamed(word), ID: id}
	switch {
	case gap == "/" && strings.HasSuffix(text, "service/"):
		key = resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: word + "/" + id}
	case gap == "/" && (strings.HasSuffix(text, "credential/") || strings.HasSuffix(text, `credential "`)):
		key = resource.CredentialKey(word, id)
	case key.Kind == musterv1.Kind_KIND_CREDENTIAL: // the id is a username
		return ""
	}
	owner, _ := splitOwner(key.ID)
	name := strings.TrimPrefix(n.ask(key), owner)
	if name == "" && owner != "" {
		return n.ask(resource.Key{ID: id})
	}
	return name
}

// Instead is [Namer.In] for a field beside the text: it returns "" if nothing is replaced.
func (n Namer) Instead(text string) string {
	if named := n.In(text); named != text {
		return named
	}
	return ""
}

// lastWord returns the word before an id, and what separates them: a slash, a space, or a space and a quote.
func lastWord(before string) (word, gap string) {
	for _, gap := range []string{"/", " ", ` "`} {
		if rest, found := strings.CutSuffix(before, gap); found {
			return rest[strings.LastIndexAny(rest, "/ \n\"'`([,")+1:], gap
		}
	}
	return "", ""
}

// kindNamed returns the kind that a word of a message or of a cluster's name stands for, or 0.
func kindNamed(word string) musterv1.Kind {
	if word == "stream" {
		return musterv1.Kind_KIND_STREAM_ROUTE
	}
	for _, kind := range resource.Kinds() {
		if resource.KindName(kind) == word {
			return kind
		}
	}
	return 0
}
