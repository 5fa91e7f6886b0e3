package netlab

import (
	"encoding/binary"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// numbered is a device that has packets with the numbers from left down to 1.
type numbered struct{ left uint32 }

func (n *numbered) Read(p []byte) (int, error) {
	if n.left == 0 {
		return 0, io.EOF
	}
	binary.BigEndian.PutUint32(p, n.left)
	n.left--
	return 4, nil
}

func TestDistance_DelaysAndLosesPacketsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sent = 5000
		began, last, arrived := time.Now(), uint32(sent+1), 0
		Distance{RoundTrip: 200 * time.Millisecond, Loss: 0.1}.carry(t.Context(), &numbered{sent}, func(packet []byte) {
			number := binary.BigEndian.Uint32(packet)
			if took := time.Since(began); number >= last || took != 100*time.Millisecond {
				t.Errorf("packet %d arrived after packet %d and after %s", number, last, took)
			}
			last = number
			arrived++
		})
		if lost := sent - arrived; lost < 350 || lost > 650 {
			t.Errorf("%d of %d packets were lost, want about a tenth", lost, sent)
		}
	})
}
