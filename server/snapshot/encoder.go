package snapshot

import (
	"container/list"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/wire"
)

// Frame is an encoded discovery response without its nonce, which each stream appends.
// Frames are immutable and shared.
type Frame struct {
	Bytes   []byte
	Upserts []*Resource // in the response
	Removed []string    // in the response
	// Gone are the names that were removed and are not in the response, because it holds upserts
	// only. They stand in the first of several responses.
	Gone []string
}

// Parts says which kinds of change a response holds.
type Parts uint8

// The kinds of change.
const (
	PartUpserts Parts = 1 << iota
	PartRemovals
	// PartsJoined puts the changes into one response, whatever its size.
	PartsJoined
	PartBoth = PartUpserts | PartRemovals
)

// EncoderConfig bounds an Encoder. The zero value means the defaults.
type EncoderConfig struct {
	// MaxBytes bounds the responses that are kept, in bytes. Dropped ones are encoded again when
	// needed. Default 128 MiB; if negative, none are kept.
	MaxBytes int64
	// MaxFrame is the size above which a response is split, in bytes. A resource
	// larger than that goes alone. Default 4 MiB less 64 KiB: grpc-go clients
	// refuse messages above 4 MiB by default.
	MaxFrame int
	// TTL, when set, is how long clients keep a resource without an update or a heartbeat. A
	// state-of-the-world resource that is not wrapped has no TTL.
	TTL time.Duration
}

// Encoder encodes each response once for all streams. It keeps a response only while something else
// refers to the set that the response leads to. All methods are safe for concurrent use.
type Encoder struct {
	maxBytes int64
	maxFrame int
	ttl      []byte // the encoded field of each Resource; empty for none

	hits, misses atomic.Uint64

	mu      sync.Mutex
	entries map[encodeKey]*list.Element // of *entry
	recent  list.List                   // most recently used first
	bytes   int64
}

// encodeKey identifies a response. The revision stands for the set that the response starts
// from: sets of one lineage and revision are the same.
type encodeKey struct {
	typeURL string // types without resources share one empty set
	to      weak.Pointer[Set]
	from    uint64
	crossed crossingKey // replaces from for a set of another lineage
	first   bool        // it starts from nothing
	parts   Parts
	form    form
}

type form uint8

const (
	formDelta form = iota
	formSotW
	formSotWWrapped
	formHeartbeat
	formSotWHeartbeat
)

type entry struct {
	key     encodeKey
	cleanup runtime.Cleanup // drops the entry after its set
	once    sync.Once
	frames  []*Frame
	size    int64 // guarded by Encoder.mu; 0 until it is encoded
}

// maxEntries bounds the number of responses kept, however small they are.
const maxEntries = 4096

// NewEncoder returns an empty Encoder.
func NewEncoder(cfg EncoderConfig) *Encoder {
	if cfg.MaxBytes == 0 {
		cfg.MaxBytes = 128 << 20
	}
	if cfg.MaxFrame == 0 {
		cfg.MaxFrame = 4<<20 - 64<<10
	}
	return &Encoder{maxBytes: cfg.MaxBytes, maxFrame: cfg.MaxFrame, ttl: ttlField(cfg.TTL), entries: map[encodeKey]*list.Element{}}
}

// ttlField encodes Resource.ttl.
func ttlField(ttl time.Duration) []byte {
	if ttl <= 0 {
		return nil
	}
	d := protowire.AppendTag(nil, durationSeconds, protowire.VarintType)
	d = protowire.AppendVarint(d, uint64(ttl/time.Second))
	d = protowire.AppendTag(d, durationNanos, protowire.VarintType)
	d = protowire.AppendVarint(d, uint64(ttl%time.Second))
	b := protowire.AppendTag(nil, resourceTTL, protowire.BytesType)
	return protowire.AppendBytes(b, d)
}

// Field numbers of google.protobuf.Duration, and of the TTL.
const (
	resourceTTL     protowire.Number = 6
	durationSeconds protowire.Number = 1
	durationNanos   protowire.Number = 2
)

// Stats returns how many responses were shared and how many were encoded.
func (e *Encoder) Stats() (hits, misses uint64) { return e.hits.Load(), e.misses.Load() }

// Delta returns the DeltaDiscoveryResponses that lead from one set to another, or from
// nothing if from is nil. There is always one, even without changes.
func (e *Encoder) Delta(typeURL string, from, to *Set, parts Parts) []*Frame {
	encode := func() []*Frame { return e.delta(typeURL, from, to, parts) }
	if parts&PartsJoined != 0 {
		frames := e.Delta(typeURL, from, to, parts&^PartsJoined)
		if len(frames) == 1 {
			return frames
		}
		encode = func() []*Frame { return Joined(frames) }
	}
	key := encodeKey{typeURL: typeURL, parts: parts, first: from == nil}
	switch {
	case from == nil:
	case from.lineage != to.lineage:
		key.from, key.crossed = math.MaxUint64, crossingFrom(from)
	case from.ranges(to):
		key.from = from.version.Revision
	default:
		return encode() // rare: not worth keeping
	}
	return e.get(to, key, encode)
}

// Joined returns one response with the content of all those that make up a change. Encoded messages merge when they are concatenated.
func Joined(frames []*Frame) []*Frame {
	if len(frames) == 1 {
		return frames
	}
	joined := &Frame{}
	for _, f := range frames {
		joined.Bytes, joined.Upserts = append(joined.Bytes, f.Bytes...), append(joined.Upserts, f.Upserts...)
		joined.Removed, joined.Gone = append(joined.Removed, f.Removed...), append(joined.Gone, f.Gone...)
	}
	return []*Frame{joined}
}

func (e *Encoder) delta(typeURL string, from, to *Set, parts Parts) []*Frame {
	var up []*Resource
	var removed, gone []string
	for name, r := range to.Changes(from) {
		switch {
		case r != nil && parts&PartUpserts != 0:
			up = append(up, r)
		case r == nil && parts&PartRemovals != 0:
			removed = append(removed, name)
		case r == nil:
			gone = append(gone, name)
		}
	}
	frames := e.EncodeChange(typeURL, from, to, up, removed)
	frames[0].Gone = gone
	return frames
}

// SotW returns the DiscoveryResponse with every resource of the set, which cannot be split. If
// wrapped is set, each resource is in a discovery.v3.Resource.
func (e *Encoder) SotW(typeURL string, to *Set, wrapped bool) *Frame {
	f := formSotW
	if wrapped {
		f = formSotWWrapped
	}
	return e.get(to, encodeKey{typeURL: typeURL, first: true, parts: PartBoth, form: f}, func() []*Frame {
		all := make([]*Resource, 0, to.Len())
		for r := range to.All() {
			all = append(all, r)
		}
		return []*Frame{e.EncodeSotW(typeURL, to.String(), all, wrapped)}
	})[0]
}

// Heartbeat returns responses that renew the TTL of every resource of the set: names and
// versions without bodies. The state-of-the-world protocol has a single one.
func (e *Encoder) Heartbeat(typeURL string, set *Set, delta bool) []*Frame {
	key := encodeKey{typeURL: typeURL, first: true, form: formSotWHeartbeat}
	if delta {
		key.form = formHeartbeat
	}
	return e.get(set, key, func() []*Frame {
		all := make([]*Resource, 0, set.Len())
		for r := range set.All() {
			all = append(all, r)
		}
		return e.EncodeHeartbeat(typeURL, set.String(), all, delta)
	})
}

// EncodeHeartbeat is Heartbeat for some resources.
func (e *Encoder) EncodeHeartbeat(typeURL, version string, rs []*Resource, delta bool) []*Frame {
	bare := make([]*Resource, len(rs))
	for i, r := range rs {
		b := appendString(nil, resourceVersion, r.Version)
		b = appendString(b, resourceName, r.Name)
		bare[i] = &Resource{Name: r.Name, Version: r.Version, Encoded: b}
	}
	if delta {
		return e.EncodeDelta(typeURL, version, bare, nil)
	}
	return []*Frame{e.EncodeSotW(typeURL, version, bare, true)}
}

// get returns the frames of a key that lead to a set. The first caller encodes them, others wait for it.
func (e *Encoder) get(to *Set, key encodeKey, encode func() []*Frame) []*Frame {
	if e.maxBytes < 0 {
		e.misses.Add(1)
		return encode()
	}
	key.to = weak.Make(to)
	e.mu.Lock()
	el, ok := e.entries[key]
	if ok {
		e.recent.MoveToFront(el)
	} else {
		el = e.recent.PushFront(&entry{key: key, cleanup: runtime.AddCleanup(to, e.forget, key)})
		e.entries[key] = el
	}
	e.mu.Unlock()
	en := el.Value.(*entry)
	if ok {
		e.hits.Add(1)
	}
	en.once.Do(func() {
		e.misses.Add(1)
		en.frames = encode()
		e.account(el)
	})
	return en.frames
}

// account adds the size of an encoded entry, and drops the oldest entries above the bounds.
func (e *Encoder) account(el *list.Element) {
	en := el.Value.(*entry)
	var size int
	for _, f := range en.frames {
		size += len(f.Bytes) + 8*len(f.Upserts) + 16*(len(f.Removed)+len(f.Gone))
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.entries[en.key] != el {
		return
	}
	en.size = int64(size)
	e.bytes += en.size
	for e.recent.Len() > 1 && (e.bytes > e.maxBytes || len(e.entries) > maxEntries) {
		e.drop(e.recent.Back())
	}
}

// forget drops the entry of a key whose set no stream can ask for any more.
func (e *Encoder) forget(key encodeKey) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if el, ok := e.entries[key]; ok {
		e.drop(el)
	}
}

// drop removes an entry. The caller holds e.mu.
func (e *Encoder) drop(el *list.Element) {
	en := e.recent.Remove(el).(*entry)
	delete(e.entries, en.key)
	e.bytes -= en.size
	en.cleanup.Stop()
}

// Field numbers of DeltaDiscoveryResponse and DiscoveryResponse.
const (
	responseVersion   protowire.Number = 1
	responseResources protowire.Number = 2
	sotwTypeURL       protowire.Number = 4 // and DeltaDiscoveryResponse's
	deltaRemoved      protowire.Number = 6
	// ResponseNonce is the number of the nonce in both responses.
	ResponseNonce protowire.Number = 5
)

// EncodeChange is EncodeDelta for a client that has the set from, or nothing. Extension
// configurations may refer to each other, so some go first, in responses of their own: see
// Set.Prerequisites.
func (e *Encoder) EncodeChange(typeURL string, from, to *Set, up []*Resource, removed []string) []*Frame {
	if typeURL == wire.ExtensionConfigType && from != nil {
		if first, rest := from.Prerequisites(up); len(first) > 0 && len(rest) > 0 {
			return append(e.EncodeDelta(typeURL, to.String(), first, nil), e.EncodeDelta(typeURL, to.String(), rest, removed)...)
		}
	}
	return e.EncodeDelta(typeURL, to.String(), internalFirst(typeURL, up), removed)
}

// EncodeDelta encodes resources and removals as one or more DeltaDiscoveryResponses,
// removals first.
func (e *Encoder) EncodeDelta(typeURL, version string, up []*Resource, removed []string) []*Frame {
	var frames []*Frame
	for first := true; first || len(up)+len(removed) > 0; first = false {
		size := sizeOf(responseVersion, len(version)) + sizeOf(sotwTypeURL, len(typeURL))
		fits := func(num protowire.Number, n, count int) bool {
			n = sizeOf(num, n)
			if count > 0 && size+n > e.maxFrame {
				return false
			}
			size += n
			return true
		}
		nr, nu := 0, 0
		for nr < len(removed) && fits(deltaRemoved, len(removed[nr]), nr) {
			nr++
		}
		if nr == len(removed) {
			for nu < len(up) && fits(responseResources, up[nu].size()+len(e.ttl), nr+nu) {
				nu++
			}
		}
		f := &Frame{Upserts: up[:nu:nu], Removed: removed[:nr:nr]}
		b := make([]byte, 0, size)
		b = appendString(b, responseVersion, version)
		b = appendString(b, sotwTypeURL, typeURL)
		for _, r := range f.Upserts {
			b = protowire.AppendTag(b, responseResources, protowire.BytesType)
			b = protowire.AppendVarint(b, uint64(r.size()+len(e.ttl)))
			b = append(r.appendTo(b), e.ttl...)
		}
		for _, name := range f.Removed {
			b = appendString(b, deltaRemoved, name)
		}
		f.Bytes = b
		frames = append(frames, f)
		up, removed = up[nu:], removed[nr:]
	}
	return frames
}

// EncodeSotW encodes a DiscoveryResponse of the resources.
func (e *Encoder) EncodeSotW(typeURL, version string, up []*Resource, wrapped bool) *Frame {
	up = internalFirst(typeURL, up)
	size := sizeOf(responseVersion, len(version)) + sizeOf(sotwTypeURL, len(typeURL))
	for _, r := range up {
		size += sizeOf(responseResources, r.size()+len(e.ttl)+sizeOf(anyTypeURL, len(wrappedType))+8)
	}
	b := make([]byte, 0, size)
	b = appendString(b, responseVersion, version)
	b = appendString(b, sotwTypeURL, typeURL)
	for _, r := range up {
		b = protowire.AppendTag(b, responseResources, protowire.BytesType)
		if !wrapped {
			b = protowire.AppendBytes(b, r.Any())
			continue
		}
		size := r.size() + len(e.ttl)
		n := sizeOf(anyTypeURL, len(wrappedType)) + sizeOf(anyValue, size)
		b = protowire.AppendVarint(b, uint64(n))
		b = appendString(b, anyTypeURL, wrappedType)
		b = protowire.AppendTag(b, anyValue, protowire.BytesType)
		b = protowire.AppendVarint(b, uint64(size))
		b = append(r.appendTo(b), e.ttl...)
	}
	return &Frame{Bytes: b, Upserts: up}
}

// wrappedType is the type of state-of-the-world resources that have a name and a version.
const wrappedType = "type.googleapis.com/envoy.service.discovery.v3.Resource"

func sizeOf(num protowire.Number, n int) int {
	return protowire.SizeTag(num) + protowire.SizeBytes(n)
}
