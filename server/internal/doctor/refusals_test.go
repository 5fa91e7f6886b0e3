package doctor

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestDataPlanes_ARefusalEndsWhenItsAddressConnects(t *testing.T) {
	at := time.Unix(1e9, 0)
	ago := func(minutes time.Duration) *timestamppb.Timestamp {
		return timestamppb.New(at.Add(-minutes * time.Minute))
	}
	for name, c := range map[string]struct {
		id, address        string
		refused, connected time.Duration // minutes ago
		warns              bool
	}{
		"connected since":           {"", "10.0.0.7", 10, 9, false},
		"connected before":          {"", "10.0.0.7", 10, 11, true},
		"another address":           {"", "10.0.0.8", 10, 9, true},
		"another client may retry":  {"", "10.0.0.7", 2, 1, true},
		"another client with an id": {"gw", "10.0.0.7", 10, 9, true},
	} {
		f := &Facts{
			Now:    at,
			Fleet:  &musterv1.ListDataPlanesResponse{TurnedAway: []*musterv1.TurnedAway{{Id: c.id, Address: c.address, LastAt: ago(c.refused)}}},
			Relays: map[string][]*musterv1.Relay{"g": {{Id: "r", Connected: true, Address: "10.0.0.7:4711", ConnectedAt: ago(c.connected)}}},
		}
		var out findings
		f.checkDataPlanes(&out)
		if got := fmt.Sprint(out.list); strings.Contains(got, "refused at the xDS port") != c.warns {
			t.Errorf("%s: %s", name, got)
		}
	}
}
