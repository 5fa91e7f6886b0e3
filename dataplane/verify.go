package dataplane

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"slices"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/manifest"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// verify checks that the state is a whole revision of the group, as its Manifest says, and that the
// Manifest is signed with one of the keys, if any. Without keys a state may lack a Manifest.
func (s *State) verify(group string, types []string, keys []ed25519.PublicKey) error {
	m := s.Manifest()
	switch {
	case m == nil && len(keys) == 0:
		return nil
	case m == nil:
		return errNoManifest
	case group != "" && m.GetGroup() != group:
		return fmt.Errorf("%w: %q", errForeignGroup, m.GetGroup())
	case !s.whole(types):
		return errIncomplete
	case len(keys) == 0:
		return nil
	}
	if err := manifest.Verify(m, keys); err != nil {
		return err
	}
	for _, typeURL := range types {
		for r := range s.All(typeURL) {
			if err := r.authentic(typeURL, wire.NewVersion(s.epoch, s.revision)); err != nil {
				return fmt.Errorf("%w: %s %q", err, shortType(typeURL), r.Name)
			}
		}
	}
	return nil
}

// Reasons to refuse a resource of a signed revision.
var (
	errContent = errors.New("a resource does not match its version")
	errType    = errors.New("a resource's type differs from its name")
	errAbove   = errors.New("a resource has a higher version than its revision")
)

// authentic checks what a signature does not cover directly. A Manifest's digests are over
// names and the content parts of versions. So the body must match the content part, the type
// the name, and the numbers must not exceed the revision: with higher ones a data plane would
// refuse every server as behind.
func (r *Resource) authentic(typeURL string, at version) error {
	if typeURL == RelayType {
		_, typeURL, _, _ = wire.ParseRelayedName(r.Name)
	}
	own, content, ok := wire.ParseVersion(r.Version)
	switch {
	case !ok: // not a muster version
		return errContent
	case r.Body.GetTypeUrl() != typeURL:
		return errType
	case at.Less(own):
		return errAbove
	}
	// The content part is the beginning of the body's SHA-256, in base64.
	told, err := base64.RawURLEncoding.DecodeString(content)
	sum := sha256.Sum256(r.Body.GetValue())
	if err != nil || len(told) > len(sum) || !bytes.Equal(told, sum[:len(told)]) {
		return errContent
	}
	return nil
}

// checkVersions checks that resources match their versions if Manifests must be signed: a
// signature covers only the versions.
func (s *session) checkVersions(resp *discoveryv3.DeltaDiscoveryResponse) error {
	if len(s.cfg.ManifestKeys) == 0 {
		return nil
	}
	newest := wire.NewVersion(math.MaxUint64, math.MaxUint64) // complete compares it with the Manifest's
	for _, r := range resp.GetResources() {
		if r.GetResource() == nil {
			continue
		}
		if err := (&Resource{Name: r.GetName(), Version: r.GetVersion(), Body: r.GetResource()}).authentic(resp.GetTypeUrl(), newest); err != nil {
			return fmt.Errorf("%w: %q", err, r.GetName())
		}
	}
	return nil
}

// checkSignature checks the signature of a Manifest.
func (s *session) checkSignature(m *musterv1.Manifest) error {
	if len(s.cfg.ManifestKeys) == 0 {
		return nil
	}
	return manifest.Verify(m, s.cfg.ManifestKeys)
}

// aheadOfManifest reports whether a received resource has a higher version than the Manifest. Its
// Manifest is then still to come.
func (s *session) aheadOfManifest() bool {
	at := wire.NewVersion(s.manifest.latest.GetEpoch(), s.manifest.latest.GetRevision())
	for typeURL, names := range s.touched {
		for name := range names {
			r, ok := s.received.Get(typeURL, name)
			if !ok {
				continue
			}
			if own, _, _ := wire.ParseVersion(r.Version); at.Less(own) {
				return true
			}
		}
	}
	return false
}

// only returns the state with the resources of some types, and its Manifest.
func (s *State) only(types []string) *State {
	next := &State{epoch: s.epoch, revision: s.revision, types: map[string]typeState{}, manifest: s.manifest}
	for typeURL, t := range s.types {
		if typeURL == ManifestType || slices.Contains(types, typeURL) {
			next.types[typeURL] = t
		}
	}
	return next
}

// fromRelay converts a state of RelayType to the view of a data plane. A resource of the delta view
// overrides the one for all clients. During a rollout the result is the side of the data plane's id.
func (s *State) fromRelay(types []string, node string) *State {
	found := map[string][]*Resource{}
	side, candidate := s.All(RelayType), s.inCohort(node)
	if candidate {
		side = s.relayedCandidate()
	}
	gather := func(want string) {
		for r := range side {
			view, typeURL, name, ok := wire.ParseRelayedName(r.Name)
			if !ok || view != want || r.Body.GetTypeUrl() != typeURL || !slices.Contains(types, typeURL) {
				continue
			}
			found[typeURL] = append(found[typeURL], &Resource{Name: name, Version: r.Version, Body: r.Body})
		}
	}
	gather(wire.ViewAll)
	gather(wire.ViewDelta)
	next := emptyState().at(s.epoch, s.revision)
	for _, typeURL := range types {
		next = next.with(typeURL, found[typeURL], nil)
	}
	return next.withOwnManifest(s.Manifest(), types, candidate)
}

// withOwnManifest returns a state that was derived from a verified one, with an unsigned Manifest of its types.
func (s *State) withOwnManifest(verified *musterv1.Manifest, types []string, candidate bool) *State {
	m := &musterv1.Manifest{Epoch: s.epoch, Revision: s.revision, Group: verified.GetGroup(), GroupCreatedAt: verified.GetGroupCreatedAt()}
	for _, typeURL := range types {
		d := s.types[typeURL].digest
		m.Types = append(m.Types, &musterv1.TypeDigest{TypeUrl: typeURL, Count: uint64(s.Len(typeURL)), Digest: d.Bytes()})
	}
	if candidate {
		m.Types = append(m.Types, &musterv1.TypeDigest{TypeUrl: wire.CandidateType})
	}
	body, err := anypb.New(m)
	if err != nil {
		return s // the group's name is not UTF-8; the state then lacks a Manifest
	}
	return s.withManifest(&Resource{Version: viewVersion, Body: body}, m)
}

// viewVersion is the version of the Manifest of a state that fromRelay made.
const viewVersion = "of a relay's"

// fromRelays reports whether fromRelay made the state.
func (s *State) fromRelays() bool {
	r, ok := s.Get(ManifestType, manifestResource)
	return ok && r.Version == viewVersion
}
