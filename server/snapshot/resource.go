package snapshot

import (
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// Resource is one xDS resource at one version. It is immutable and shared.
type Resource struct {
	Name    string
	TypeURL string
	// Version is `<epoch>.<revision>.<content>`: the revision that last changed
	// the resource on this server and a hash of its content.
	Version string
	// Rev is the revision that last changed the resource.
	Rev uint64
	// Encoded is the resource as an envoy.service.discovery.v3.Resource message. For wire.RelayedType,
	// and for resources shared by Snapshot.Sharing or Upsert.Shared, the message is head followed by Encoded.
	Encoded []byte
	// Body is the encoded message: the value of the Any inside Encoded.
	Body []byte
	// Origins are the objects that the resource was compiled from, nearest first.
	Origins []resource.Key

	head         []byte // goes before Encoded
	versionGiven bool   // the version came from upstream
	follows      bool   // it has the revision of another resource, and may not have changed then
	compiled     []byte // the compiled body, if it is a result of convertedBy
	anyLen       int    // the Any is the last anyLen bytes of head and Encoded
	view         compile.View
	content      string // the content part of wire.Version
	fingerprint  fingerprint
	digest       wire.Digest
	// unbumped is the resource before its version was bumped; see edit.bump.
	unbumped  *Resource
	sourced   atomic.Pointer[sourcedBody] // a cache
	converted atomic.Pointer[Resource]    // a cache
	joined    atomic.Pointer[joined]      // a cache
}

// Any returns the encoded google.protobuf.Any of the resource.
func (r *Resource) Any() []byte {
	head, rest := r.last(r.anyLen)
	if len(head) == 0 {
		return rest
	}
	return slices.Concat(head, rest)
}

// tail returns the last field of the message, which depends on the type and the body only.
func (r *Resource) tail() (head, rest []byte) { return r.last(sizeOf(resourceResource, r.anyLen)) }

// last returns the last n bytes of the message: those in head, and those in Encoded.
func (r *Resource) last(n int) (head, rest []byte) {
	if n <= len(r.Encoded) {
		return nil, r.Encoded[len(r.Encoded)-n:]
	}
	return r.head[r.size()-n:], r.Encoded
}

// size is the length of the encoded message.
func (r *Resource) size() int { return len(r.head) + len(r.Encoded) }

// appendTo appends the encoded message.
func (r *Resource) appendTo(b []byte) []byte { return append(append(b, r.head...), r.Encoded...) }

// at returns the resource as one that changed at a revision.
func (r *Resource) at(rev uint64) *Resource {
	return &Resource{
		Name: r.Name, TypeURL: r.TypeURL, Version: r.Version, Rev: rev,
		Encoded: r.Encoded, Body: r.Body, Origins: r.Origins,
		head: r.head, anyLen: r.anyLen, view: r.view, content: r.content, fingerprint: r.fingerprint, digest: r.digest,
	}
}

// SameContent reports whether both have the same content. Nil is no resource.
func (r *Resource) SameContent(o *Resource) bool {
	if r == nil || o == nil {
		return r == o
	}
	return r == o || r.content == o.content
}

// IsContent reports whether a client that shows a version has the resource's content. A
// client with an earlier version than that of a bumped resource does not count: it is to
// get the new version.
func (r *Resource) IsContent(version []byte) bool {
	v, content, _ := wire.ParseVersion(version)
	if string(content) != r.content {
		return false
	}
	if r.unbumped == nil {
		return true
	}
	own, _, _ := wire.ParseVersion(r.Version)
	return !v.Less(own)
}

// Field numbers of envoy.service.discovery.v3.Resource and google.protobuf.Any.
const (
	resourceVersion  protowire.Number = 1
	resourceResource protowire.Number = 2
	resourceName     protowire.Number = 3
	anyTypeURL       protowire.Number = 1
	anyValue         protowire.Number = 2
)

// NewResource returns a resource that is in no snapshot.
func NewResource(typeURL, name string, v wire.Version, body []byte) *Resource {
	return newResource(typeURL, name, "", v, body, nil, compile.ViewAll)
}

// newResource encodes a resource. An empty version is replaced by one of v and the content.
func newResource(typeURL, name, version string, v wire.Version, body []byte, origins []resource.Key, view compile.View) *Resource {
	return encodeResource(Upsert{Key: compile.Key{TypeURL: typeURL, Name: name}, Version: version, Body: body, Origins: origins, View: view}, v)
}

// encodeResource is newResource for an Upsert.
func encodeResource(u Upsert, v wire.Version) *Resource {
	typeURL, name, version, body := u.TypeURL, u.Name, u.Version, u.Body
	var content string
	if version == "" {
		buf := v.Append(make([]byte, 0, 48))
		buf = append(buf, '.')
		buf = base64.RawURLEncoding.AppendEncode(buf, contentHash(body))
		version = string(buf)
		content = version[len(version)-wire.ContentLen:]
	} else {
		_, content, _ = wire.ParseVersion(version)
	}
	bodyLen := len(body)
	anyLen := protowire.SizeTag(anyTypeURL) + protowire.SizeBytes(len(typeURL)) +
		protowire.SizeTag(anyValue) + protowire.SizeBytes(bodyLen)
	size := protowire.SizeTag(resourceVersion) + protowire.SizeBytes(len(version)) +
		protowire.SizeTag(resourceName) + protowire.SizeBytes(len(name)) +
		protowire.SizeTag(resourceResource) + protowire.SizeBytes(anyLen)
	if u.Shared {
		size -= bodyLen
	}
	b := make([]byte, 0, size)
	b = appendString(b, resourceVersion, version)
	b = appendString(b, resourceName, name)
	// The Any comes last, so that it and the body are tails of the message.
	b = protowire.AppendTag(b, resourceResource, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(anyLen))
	b = appendString(b, anyTypeURL, typeURL)
	b = protowire.AppendTag(b, anyValue, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(bodyLen))
	r := &Resource{
		Name: name, TypeURL: typeURL, Version: version, Rev: v.Revision, Origins: u.Origins,
		anyLen: anyLen, view: u.View, content: content,
		fingerprint: fingerprintOf(name, content),
		digest:      wire.DigestOf(name, content),
	}
	if u.Shared {
		r.head, r.Encoded = b, body
	} else {
		r.Encoded = append(b, body...)
	}
	r.Body = slices.Clip(r.Encoded[len(r.Encoded)-bodyLen:])
	return r
}

func appendString(b []byte, num protowire.Number, s string) []byte {
	b = protowire.AppendTag(b, num, protowire.BytesType)
	return protowire.AppendString(b, s)
}

// contentHash is the part of a body's hash that versions show: 48 bits. In a collision,
// which needs two contents of one name, a reconnecting client would keep the earlier
// content until the next change.
func contentHash(body []byte) []byte {
	sum := sha256.Sum256(body)
	return sum[:wire.ContentLen*6/8]
}
