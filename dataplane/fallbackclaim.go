package dataplane

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
)

// content distinguishes the states of one version: servers of two releases may compile it
// differently, and sign it with different keys.
type content struct {
	resources [sha256.Size]byte
	signature string
}

func storedContent(s *State) content {
	h := sha256.New()
	for _, typeURL := range s.Types() {
		if typeURL != ManifestType {
			d := s.types[typeURL].digest
			fmt.Fprintf(h, "%s %x\n", typeURL, d.Bytes())
		}
	}
	return content{[sha256.Size]byte(h.Sum(nil)), string(s.Manifest().GetSignature())}
}

// covers reports whether an object with c serves every reader that one with other would.
func (c content) covers(other content) bool {
	return c.resources == other.resources && (c.signature == other.signature || other.signature == "")
}

// isDamage reports whether an object is missing, or invalid for readers of any configuration.
func isDamage(reason error) bool {
	return slices.ContainsFunc([]error{ErrNoObject, errNotCache, errTruncated, errChecksum}, func(err error) bool { return errors.Is(reason, err) })
}

// mostReplacements bounds how often a writer replaces other writers' objects by one content.
const mostReplacements = 3

// claim decides whether a writer replaces another writer's object of its own version. Such objects
// have no order, as a release may also be rolled back. So the writer whose content changed last
// wins, and writers that keep disagreeing stop writing.
type claim struct {
	storedFormat
	// cached: no upstream has confirmed the content, which may be older than the store's.
	cached bool

	at       version
	content  content
	former   []content // what the writer had at this version before
	stored   bool      // the store has had content
	replaced int       // objects of other writers, by content
}

// follow sets what the writer has.
func (c *claim) follow(at version, now content) {
	switch {
	case at != c.at:
		*c = claim{storedFormat: c.storedFormat, cached: c.cached, at: at, content: now}
	case now != c.content:
		if !slices.Contains(c.former, c.content) {
			c.former = append(c.former, c.content)
		}
		c.content, c.stored, c.replaced = now, false, 0
	}
}

// replaces reports whether to replace an undamaged object that differs from the writer's.
func (c *claim) replaces(v verdict) bool {
	switch {
	case c.replaced >= mostReplacements:
		return false
	case v.reason != nil:
		return !maySuitOthers(v.reason)
	case c.cached, v.content.signature != "" && c.content.signature == "": // readers may need the signature
		return false
	}
	// Content that the upstream has withdrawn comes from a writer that lags.
	return !c.stored || slices.Contains(c.former, v.content)
}

// wrote records a write, which may have replaced another writer's object.
func (c *claim) wrote(replaced bool) {
	c.stored = true
	if replaced {
		c.replaced++
	}
}
