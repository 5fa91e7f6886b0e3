package session

import (
	"bytes"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// The state-of-the-world protocol. A request holds all names of a type, and answers the newest
// response. A response of a complete type holds all resources.

// applySotW applies a request: the answer that it may be, and its names.
func (s *Session) applySotW(now time.Time, t *typeState, r *Request, first bool) error {
	switch {
	case first || t.lastNonce == 0:
		// A nonce would be of an earlier stream.
	case len(r.nonce) == 0:
		// The client has forgotten the type: begin again.
		t.inFlight, t.queue, t.push = nil, nil, push{}
		t.acked.set, t.acked.leftovers = nil, nil
		t.replyDue = true
	default:
		// With an older nonce the client has not seen the newest response yet: its names
		// count, and it answers nothing.
		if n, ok := parseNonce(r.nonce); ok && (n == t.lastNonce || t.lastNonce < n && n <= s.nonce && t.answersNewest(r)) {
			s.answered(now, t, t.lastNonce, r)
		}
	}
	if err := s.subscribeSotW(t, r); err != nil {
		return err
	}
	if !first {
		return nil
	}
	t.replyDue = t.sub.wildcard || t.sub.names.len() > 0
	set := s.newestSet(t.typeURL)
	if t.sub.wildcard && t.sub.names.len() == 0 && t.complete && set.Is(r.version) && !showsOlder(set, r.version) {
		// The client came back and has everything. By the protocol a version means that
		// only with a pure wildcard.
		t.acked.set, t.acked.floor, t.replyDue = set, s.newest, false
	}
	return nil
}

// answersNewest reports whether a request with the nonce of another type's response answers the
// newest one of its own type: some clients send the newest nonce of the stream, whatever its
// type.
func (t *typeState) answersNewest(r *Request) bool {
	if r.failed || len(t.inFlight) == 0 {
		return r.failed
	}
	for num, value := range fields(t.inFlight[len(t.inFlight)-1].frame.Bytes) {
		if num == responseVersion {
			return bytes.Equal(value, r.version)
		}
	}
	return false
}

// responseVersion is the number of DiscoveryResponse.version_info.
const responseVersion protowire.Number = 1

// subscribeSotW replaces the subscription by the names of a request.
func (s *Session) subscribeSotW(t *typeState, r *Request) error {
	if r.subscribe == 0 {
		// No names mean everything, or nothing if the client named something before.
		t.sub.wildcard = t.legacyWildcard && !t.sub.named
		if t.sub.named && t.sub.names.len() > 0 {
			t.sub.names, t.requested = nameSet{}, nil
		}
		return nil
	}
	t.sub.named = true
	wildcard := false
	var sum snapshot.Names
	for name := range r.subscribed() {
		if string(name) == "*" {
			wildcard = true
		} else {
			sum.Add(name)
		}
	}
	if wildcard && !t.sub.wildcard {
		t.replyDue = true
	}
	t.sub.wildcard = wildcard
	if sum == t.sub.names.sum {
		return nil
	}
	names := make(map[string]bool, r.subscribe)
	for name := range r.subscribed() {
		if string(name) == "*" {
			continue
		}
		names[string(name)] = true
		added, err := s.subscribe(t, name)
		if err != nil {
			return err
		}
		if added {
			t.request(string(name))
		}
	}
	if t.sub.names.len() > len(names) {
		for name := range t.sub.names.all() {
			if !names[name] {
				t.sub.names.remove(name)
				delete(t.requested, name)
				s.clearRefusal(t, name)
			}
		}
	}
	return nil
}

// composeSotW returns the responses that bring the client from the acknowledged set to another,
// which is that of the version.
func (s *Session) composeSotW(now time.Time, t *typeState, set *snapshot.Set, to wire.Version) []response {
	var c composition
	removed, asked := false, len(t.requested) > 0
	if t.acked.set == nil && !t.sub.wildcard {
		t.requested = nil // the first push answers them all
		s.addNamed(t, set, &c, to)
		missing := c.removed
		c.removed, c.missing = nil, nil
		for _, name := range missing {
			s.addMissing(t, &c, name)
		}
	} else {
		for name, r := range set.Changes(t.acked.set) {
			switch {
			case !t.sub.has(name):
			case r != nil:
				t.restore(name)
				c.addChange(t, name, r)
			case s.removesLast(t) && t.complete:
				t.keep(name, to)
			default:
				removed = true // which only a complete response can say
			}
		}
	}
	for name := range t.requested {
		if r, ok := s.lookup(t, set, name, to); ok {
			c.addOnce(r)
		} else {
			s.addMissing(t, &c, name)
		}
	}
	s.retryRefused(now, t, set, &c)
	replyDue := t.replyDue
	t.requested, t.replyDue = nil, false
	if !t.complete {
		return s.addWarmUp(t, set, s.partialSotW(t, set, &c))
	}
	unchanged := len(c.upserts) == 0 && !removed && !asked && !replyDue
	if unchanged && len(c.alone) == 0 {
		return nil
	}
	if routes := s.routesAt(); routes != nil && s.client.Family != GRPC {
		s.takeUnused(now, t, routes.Version()) // the response removes them
	}
	if len(c.alone) == 0 {
		return []response{{changed: c.upserts, missing: c.missing}}
	}
	// Each new content of a refused resource is tried by itself.
	t.accepted = map[string]bool{}
	var out []response
	if !unchanged {
		out = append(out, response{changed: c.upserts, missing: c.missing})
	}
	for _, r := range c.alone {
		out = append(out, response{changed: []*snapshot.Resource{r}})
	}
	return out
}

// addMissing answers for a name that does not exist. The protocol cannot say that, and
// most clients find out by waiting. An Envoy that waits for endpoints does not acknowledge the
// clusters, so it is sent an assignment without endpoints.
func (s *Session) addMissing(t *typeState, c *composition, name string) {
	c.missing = append(c.missing, name)
	if t.typeURL != wire.EndpointType || s.client.Family == GRPC || name == "" {
		return // Envoy refuses an assignment without a name
	}
	body := protowire.AppendTag(nil, assignmentCluster, protowire.BytesType)
	c.addOnce(snapshot.NewResource(t.typeURL, name, wire.Version{}, protowire.AppendString(body, name)))
}

// assignmentCluster is the number of ClusterLoadAssignment.cluster_name.
const assignmentCluster protowire.Number = 1

// maxPartial is the size above which partial responses are split, in bytes.
const maxPartial = 3 << 20

// partialSotW returns responses with the changes only, for types that are not complete.
func (s *Session) partialSotW(t *typeState, set *snapshot.Set, c *composition) []response {
	var out []response
	add := func(part []*snapshot.Resource) {
		f := s.encoder.EncodeSotW(t.typeURL, set.String(), part, s.client.Wrapped)
		out = append(out, response{frame: f, changed: part})
	}
	steps := [][]*snapshot.Resource{c.upserts}
	if t.typeURL == wire.ExtensionConfigType && t.acked.set != nil {
		first, rest := t.acked.set.Prerequisites(c.upserts)
		steps = [][]*snapshot.Resource{first, rest}
	}
	for _, upserts := range steps {
		size, from := 0, 0
		for i, r := range upserts {
			n := len(r.Name) + len(r.Version) + len(r.TypeURL) + len(r.Body)
			if size += n; size > maxPartial && i > from {
				add(upserts[from:i:i])
				size, from = n, i
			}
		}
		if from < len(upserts) {
			add(upserts[from:])
		}
	}
	for _, r := range c.alone {
		add([]*snapshot.Resource{r})
	}
	if s.cfg.ResourceErrors && len(c.missing) > 0 && len(out) == 0 {
		add(nil)
	}
	if len(out) > 0 {
		out[0].missing = c.missing
	}
	return out
}

// completeSotW encodes a response of a complete type. It holds the latest set, with these
// exceptions: of a resource in quarantine the last good version; of changes that are tried one
// by one, and that are neither in this response nor accepted, the client's version; and the
// leftovers.
func (s *Session) completeSotW(t *typeState, resp *response) *snapshot.Frame {
	set := t.latestSet()
	if t.sub.wildcard && len(t.quarantine) == 0 && t.accepted == nil && len(t.acked.leftovers) == 0 {
		return s.encoder.SotW(t.typeURL, set, s.client.Wrapped)
	}
	version := set.String()
	var tried map[string]bool
	if t.accepted != nil {
		tried = make(map[string]bool, len(resp.changed))
		for _, r := range resp.changed {
			tried[r.Name] = true
		}
		version += "~" + string(appendNonce(nil, s.nonce+1))
	} else if len(t.acked.leftovers)+len(t.quarantine) > 0 {
		version += "+"
	}
	var upserts []*snapshot.Resource
	add := func(r *snapshot.Resource) {
		if f := t.quarantine[r.Name]; f != nil && !tried[r.Name] && f.resource.SameContent(r) {
			r = f.lastGood.resource
		} else if t.accepted != nil && !tried[r.Name] && !t.accepted[r.Name] {
			r = t.servingBefore(r)
		}
		if r != nil {
			upserts = append(upserts, r)
		}
	}
	if t.sub.wildcard {
		for r := range set.All() {
			add(r)
		}
	} else {
		for name := range t.sub.names.all() {
			if r, ok := set.Get(name); ok {
				add(r)
			}
		}
	}
	for name, l := range t.acked.leftovers {
		if t.sub.has(name) && l.resource != nil {
			upserts = append(upserts, l.resource)
		}
	}
	return s.encoder.EncodeSotW(t.typeURL, version, upserts, s.client.Wrapped)
}
