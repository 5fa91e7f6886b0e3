package dataplane

import (
	"crypto/cipher"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unique"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// chunkBytes is about the size of a frame of resources in a base file.
const chunkBytes = 1 << 20

// cacheRecord is a change in a journal: per type, as an xDS response.
type cacheRecord struct {
	Epoch, Revision uint64
	Changes         []*discoveryv3.DeltaDiscoveryResponse
}

// cacheEnd is the last frame of a base file.
type cacheEnd struct {
	Resources int `json:"resources"`
}

// writeBase writes a whole state and returns the number of bytes.
func writeBase(w io.Writer, h cacheHeader, s *State, aead cipher.AEAD) (int, error) {
	h.Format = s.format()
	fw, err := newFrameWriter(w, h, aead)
	if err != nil {
		return 0, err
	}
	total := 0
	for _, typeURL := range s.Types() {
		chunk := &discoveryv3.DeltaDiscoveryResponse{TypeUrl: typeURL}
		size := 0
		flush := func() error {
			if len(chunk.Resources) == 0 {
				return nil
			}
			payload, err := proto.Marshal(chunk)
			if err != nil {
				return err
			}
			chunk.Resources, size = chunk.Resources[:0], 0
			return fw.write(payload)
		}
		for r := range s.All(typeURL) {
			chunk.Resources = append(chunk.Resources, wireResource(r))
			size += len(r.Body.GetValue())
			total++
			if size >= chunkBytes {
				if err := flush(); err != nil {
					return fw.n, err
				}
			}
		}
		if err := flush(); err != nil {
			return fw.n, err
		}
	}
	end, err := json.Marshal(cacheEnd{Resources: total})
	if err != nil {
		return fw.n, err
	}
	return fw.n, fw.write(end)
}

// readBase reads a whole state.
func readBase(r io.Reader, group string, aead cipher.AEAD) (*State, cacheHeader, error) {
	fr, h, err := newFrameReader(r, group, aead)
	if err != nil {
		return nil, h, err
	}
	if h.Kind != "base" {
		return nil, h, errNotCache
	}
	s := emptyState().at(h.Epoch, h.Revision)
	total := 0
	for {
		payload, err := fr.read()
		if err != nil {
			return nil, h, noEOF(err) // a whole file ends with cacheEnd
		}
		var end cacheEnd
		if len(payload) > 0 && payload[0] == '{' { // no DeltaDiscoveryResponse begins with {
			if err := json.Unmarshal(payload, &end); err != nil {
				return nil, h, fmt.Errorf("%w: %w", errNotCache, err)
			}
			if end.Resources != total {
				return nil, h, errTruncated
			}
			return s, h, nil
		}
		chunk := &discoveryv3.DeltaDiscoveryResponse{}
		if err := proto.Unmarshal(payload, chunk); err != nil {
			return nil, h, fmt.Errorf("%w: %w", errNotCache, err)
		}
		total += len(chunk.GetResources())
		s = applyChange(s, chunk)
	}
}

func wireResource(r *Resource) *discoveryv3.Resource {
	return &discoveryv3.Resource{Name: r.Name, Version: r.Version, Resource: r.Body}
}

// resourceOf returns a resource for a State. Resources of one type share the memory of their type URL.
func resourceOf(r *discoveryv3.Resource) *Resource {
	body := r.GetResource()
	if body != nil {
		body = &anypb.Any{TypeUrl: unique.Make(body.GetTypeUrl()).Value(), Value: body.GetValue()}
	}
	return &Resource{Name: r.GetName(), Version: r.GetVersion(), Body: body}
}

func applyChange(s *State, change *discoveryv3.DeltaDiscoveryResponse) *State {
	upsert := make([]*Resource, 0, len(change.GetResources()))
	for _, r := range change.GetResources() {
		upsert = append(upsert, resourceOf(r))
	}
	return s.with(change.GetTypeUrl(), upsert, change.GetRemovedResources())
}

// encode returns the record as epoch, revision and the length-prefixed changes.
func (rec cacheRecord) encode() ([]byte, error) {
	out := protowire.AppendVarint(nil, rec.Epoch)
	out = protowire.AppendVarint(out, rec.Revision)
	for _, change := range rec.Changes {
		b, err := proto.Marshal(change)
		if err != nil {
			return nil, err
		}
		out = protowire.AppendBytes(out, b)
	}
	return out, nil
}

var errRecord = errors.New("a record cannot be read")

func decodeRecord(b []byte) (cacheRecord, error) {
	var rec cacheRecord
	for _, field := range []*uint64{&rec.Epoch, &rec.Revision} {
		v, n := protowire.ConsumeVarint(b)
		if n < 0 {
			return rec, errRecord
		}
		*field, b = v, b[n:]
	}
	for len(b) > 0 {
		v, n := protowire.ConsumeBytes(b)
		if n < 0 {
			return rec, errRecord
		}
		change := &discoveryv3.DeltaDiscoveryResponse{}
		if err := proto.Unmarshal(v, change); err != nil {
			return rec, fmt.Errorf("%w: %w", errRecord, err)
		}
		rec.Changes = append(rec.Changes, change)
		b = b[n:]
	}
	return rec, nil
}
