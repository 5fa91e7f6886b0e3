package cli

import (
	"bytes"
	"crypto/sha256"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestVerifySaved(t *testing.T) {
	header, _ := proto.Marshal(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Header{Header: &musterv1.SnapshotHeader{Format: 99, Epoch: 1}}})
	newer := append(append(append([]byte("muster-snapshot-1\n"), byte(len(header))), header...), bytes.Repeat([]byte{1}, 1<<20)...)
	for name, c := range map[string]struct {
		file, received []byte
		ok             bool
	}{
		"of a newer version":       {newer, newer, true},
		"the same, truncated":      {newer[:len(newer)-1], newer, false},
		"damaged before it's sent": {newer[:20], newer[:20], false},
	} {
		sum := sha256.Sum256(c.received)
		if err := verifySaved(bytes.NewReader(c.file), nil, sum[:]); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
