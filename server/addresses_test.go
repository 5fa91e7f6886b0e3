package server

import (
	"net"
	"testing"
)

func TestConfig_AdvertisedXDS(t *testing.T) {
	for want, c := range map[string]Config{
		"lb:443":         {XDSAdvertise: "lb:443", XDSAddr: "192.0.2.1:0"},
		"192.0.2.1:7943": {XDSAddr: "192.0.2.1:0", RaftAdvertise: "a:7100"},
		"a:7943":         {XDSAddr: ":7943", RaftAdvertise: "a:7100", RaftAddr: "192.0.2.1:7100"},
		"[fd00::1]:7943": {XDSAddr: "0.0.0.0:7943", RaftAddr: "[fd00::1]:7100"},
		"":               {XDSAddr: "[::]:7943"},
	} {
		if got := c.advertisedXDS(&net.TCPAddr{Port: 7943}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
