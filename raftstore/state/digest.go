package state

import (
	"crypto/sha256"
	"encoding/binary"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// Digest summarises a state, to detect servers whose states differ by accident. It is not a defence against
// forgery.
//
// It covers what servers serve and trust: groups, current resources, secrets, API keys, ACME records, join tokens,
// revocations, readmissions and the CA. It omits history, audit records and remembered requests, which
// depend on the version that applied an entry or wrote a snapshot.
type Digest struct {
	Epoch uint64
	// Encoding identifies the build and the schema that computed Sum. Protobuf encodings are not
	// canonical, so sums of different encodings must not be compared.
	Encoding uint64
	Sum      uint64
}

// Digester computes digests. It encodes only the resources that differ from those of the previous call,
// and keeps that call's state in memory. The zero value is ready, and safe for concurrent use.
type Digester struct {
	mu     sync.Mutex
	state  *State
	digest Digest
	groups map[string]groupSum
}

// groupSum holds the sums of a group. The sum of a set is the sum of its elements' hashes, so that it can be
// updated element by element.
type groupSum struct {
	group            *Group
	resources, total uint64
}

// Of returns the digest of a state.
func (d *Digester) Of(s *State) Digest {
	d.mu.Lock()
	defer d.mu.Unlock()
	if s == d.state {
		return d.digest
	}
	if d.state == nil {
		d.digest.Encoding = encoding()
	}
	sum := hashMessage("authority", s.Authority())
	for k := range s.APIKeys() {
		sum += hashMessage("API key", k)
	}
	for r := range s.ACMERecords() {
		sum += r.GetVersion() // it is random, and new with each write
	}
	for t := range s.JoinTokens() {
		sum += hashMessage("join token", t)
	}
	for _, r := range s.Revoked().All() {
		sum += hashMessage("revocation", r)
	}
	for _, r := range s.joining.readmissions() {
		sum += hashMessage("readmission", r)
	}
	groups := make(map[string]groupSum, len(d.groups))
	for g := range s.Groups() {
		groups[g.ID()] = d.groups[g.ID()].next(g)
		sum += groups[g.ID()].total
	}
	d.state, d.groups, d.digest.Epoch, d.digest.Sum = s, groups, s.epoch, sum
	return d.digest
}

// next returns the sums of g, given those of any other state of the group, or the zero value.
func (last groupSum) next(g *Group) groupSum {
	if last.group == g {
		return last
	}
	var before View
	if last.group != nil {
		before = last.group.view
	}
	resources := last.resources + sumOfChanges(before, g.view)
	total := resources + hashMessage("group", g.meta)
	for ref := range g.view.references("") {
		if secret, known := g.view.storedSecret(ref); known {
			total += hashBytes(ref, []byte(secret))
		}
	}
	for r := range g.stagingRecords() {
		total += hashMessage("rollout", r)
	}
	return groupSum{g, resources, hashBytes(g.ID(), binary.BigEndian.AppendUint64(nil, total))}
}

// sumOfChanges returns by how much the sum of the resources differs between two views.
func sumOfChanges(from, to View) (sum uint64) {
	for c := range Differences(from, to) {
		if c.Before != nil {
			sum -= hashMessage(c.Key.String(), c.Before.Resource)
		}
		if c.After != nil {
			sum += hashMessage(c.Key.String(), c.After.Resource)
		}
	}
	return sum
}

func hashMessage(label string, m proto.Message) uint64 {
	data, _ := marshal.Marshal(m) // it came from the log or a snapshot, so it can be encoded
	return hashBytes(label, data)
}

func hashBytes(label string, data []byte) uint64 {
	sum := sha256.Sum256(slices.Concat([]byte(label), []byte{0}, data))
	return binary.BigEndian.Uint64(sum[:])
}

// digestVersion must change with the definition of Digest.Sum: not every build has a version.
const digestVersion = "3"

// encoding returns Digest.Encoding.
func encoding() uint64 {
	versions := []string{digestVersion}
	if build, ok := debug.ReadBuildInfo(); ok {
		versions = append(versions, build.Main.Version)
		for _, dep := range build.Deps {
			if dep.Path == "google.golang.org/protobuf" {
				versions = append(versions, dep.Version)
			}
		}
	}
	sum := hashBytes(strings.Join(versions, " "), nil)
	protoregistry.GlobalFiles.RangeFilesByPackage("muster.v1", func(f protoreflect.FileDescriptor) bool {
		sum += hashMessage(f.Path(), protodesc.ToFileDescriptorProto(f))
		return true
	})
	return sum
}
