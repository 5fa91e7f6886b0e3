package resource

import (
	"crypto/sha256"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Digest is a hash, of 16 bytes, over a resource in canonical form without the fields
// that servers set. It says something about the secrets in it to whoever can guess
// them. Between versions of muster, equal resources may have different digests.
func Digest(r *musterv1.Resource) []byte {
	timeless := with(r, func(name protoreflect.Name) bool { return !slices.Contains(serverFields, name) })
	// It can fail only for text that is not UTF-8, which neither protobuf nor JSON lets in.
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(timeless)
	sum := sha256.Sum256(encoded)
	return sum[:16]
}

// MaskedDigest is the digest of the resource as Redact shows it, nil if it has no secrets.
func MaskedDigest(r *musterv1.Resource) []byte {
	secret := false
	readTexts(r, func(t text) { secret = secret || t.shown() != t.value })
	if !secret {
		return nil
	}
	return Digest(Redact(r))
}

// serverFields are the fields that servers set: the times, and a custom plugin's module.
var serverFields = []protoreflect.Name{"create_time", "update_time", "module"}

// Stub is what of a resource is worth telling to who has the rest: by what people and
// references name it, and the fields that servers set.
func Stub(r *musterv1.Resource) *musterv1.Resource {
	naming := []protoreflect.Name{"id", "name", "username", "consumer", "snis"}
	return with(r, func(name protoreflect.Name) bool {
		return slices.Contains(naming, name) || slices.Contains(serverFields, name)
	})
}

// SetTimes gives a resource the times of another of its kind, and a custom plugin also its module.
func SetTimes(r, from *musterv1.Resource) {
	to := body(r)
	body(from).Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if slices.Contains(serverFields, fd.Name()) {
			to.Set(fd, v)
		}
		return true
	})
}

// with returns a resource that has some fields of r, and shares them.
func with(r *musterv1.Resource, has func(protoreflect.Name) bool) *musterv1.Resource {
	from := body(r)
	if from == nil {
		return &musterv1.Resource{}
	}
	out, to := newResource(KeyOf(r).Kind)
	from.Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if has(fd.Name()) {
			to.Set(fd, v)
		}
		return true
	})
	return out
}
