package session

import (
	"strings"
	"time"

	"github.com/musterhq/muster/server/snapshot"
)

// response is a response to send.
type response struct {
	kind  responseKind
	frame *snapshot.Frame // nil: encoded when it is sent
	// changed are the resources in it that are new to the client, which a refusal may mean.
	changed []*snapshot.Resource
	removed []string
	missing []string // names that the client asked for and that do not exist
	// clusters are those that the client must know before; see warmup.go.
	clusters []string
}

type responseKind uint8

const (
	kindPush responseKind = iota
	kindAnswer
	kindRemoval
	kindHeartbeat
	kindWarmUp
	kindReplacement // see secrets.go
)

// inFlight is a response that was sent and is not answered.
type inFlight struct {
	response
	nonce uint64
	sent  time.Time
	// forWatch is Effect.ForWatch.
	forWatch bool
}

// composition collects the content of the next responses.
type composition struct {
	upserts []*snapshot.Resource
	removed []string
	// alone are new contents of refused resources. Each goes in a response of its own, so
	// that no other resource suffers if it is refused again.
	alone   []*snapshot.Resource
	missing []string        // names that the client asked for and that do not exist
	seen    map[string]bool // the names of all of these; made when first needed
	joined  bool            // upserts and removed go in one response, whatever its size
}

func (c *composition) len() int { return len(c.upserts) + len(c.removed) }

// addChange adds a change; nil is a removal. It reports whether the change goes to the client
// as to any other, without regard to the quarantine.
func (c *composition) addChange(t *typeState, name string, r *snapshot.Resource) bool {
	if r == nil {
		c.removed = append(c.removed, name)
		return true
	}
	if f := t.quarantine[name]; f != nil {
		if !f.resource.SameContent(r) {
			c.alone = append(c.alone, r)
		}
		return false
	}
	c.upserts = append(c.upserts, r)
	return true
}

// addOnce adds a resource that may be among the changes already.
func (c *composition) addOnce(r *snapshot.Resource) {
	if c.first(r.Name) {
		c.upserts = append(c.upserts, r)
	}
}

// removeOnce adds a removal that may be among the changes already.
func (c *composition) removeOnce(name string) {
	if c.first(name) {
		c.removed = append(c.removed, name)
	}
}

// first reports whether a name comes for the first time.
func (c *composition) first(name string) bool {
	if c.seen == nil {
		c.seen = make(map[string]bool, c.len())
		for _, r := range c.upserts {
			c.seen[r.Name] = true
		}
		for _, r := range c.alone {
			c.seen[r.Name] = true
		}
		for _, name := range c.removed {
			c.seen[name] = true
		}
	}
	if c.seen[name] {
		return false
	}
	c.seen[name] = true
	return true
}

// addCollection adds the collection of a glob; it returns false when that is empty.
func (c *composition) addCollection(set *snapshot.Set, glob string) bool {
	path, _, _ := strings.Cut(glob, "?")
	found := false
	for r := range set.Under(path[:len(path)-1]) {
		if inCollection(r.Name, glob) {
			c.addOnce(r)
			found = true
		}
	}
	return found
}

// responses encodes the composition for one client of the incremental protocol.
func (c *composition) responses(enc *snapshot.Encoder, t *typeState, set *snapshot.Set, replyDue bool) []response {
	var out []response
	if c.len() > 0 || replyDue && len(c.alone) == 0 {
		frames := enc.EncodeChange(t.typeURL, t.acked.set, set, c.upserts, c.removed)
		if c.joined {
			frames = snapshot.Joined(frames)
		}
		out = responsesOf(frames, true)
	}
	for _, r := range c.alone {
		out = append(out, responsesOf(enc.EncodeDelta(t.typeURL, set.String(), []*snapshot.Resource{r}, nil), true)...)
	}
	if len(out) > 0 {
		out[0].missing = c.missing
	}
	return out
}

// responsesOf makes responses of frames, and of an empty one only when a reply is due.
func responsesOf(frames []*snapshot.Frame, replyDue bool) []response {
	out := make([]response, 0, len(frames))
	for _, f := range frames {
		if replyDue || len(f.Upserts)+len(f.Removed) > 0 {
			out = append(out, response{frame: f, changed: f.Upserts, removed: f.Removed})
		}
	}
	return out
}
