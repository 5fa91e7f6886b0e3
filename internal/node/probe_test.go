package node

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestWithoutServerName(t *testing.T) {
	for text, want := range map[string]string{
		HandshakeError("hush.test", "the node refuses (tls: x)"): "TLS handshake: the node refuses (tls: x)",
		HandshakeError("", "the node refuses"):                   "TLS handshake without a server name: the node refuses",
		"status 503":                                             "status 503",
	} {
		if got := WithoutServerName(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSanitizeHealth_KeepsANodeWithoutItsUnprintableError(t *testing.T) {
	for text, want := range map[string]string{"status 503": "status 503", "\x1b[2J": "", strings.Repeat("a", maxName+1): ""} {
		kept := SanitizeHealth(&musterv1.UpstreamHealth{Down: []*musterv1.DownNode{
			{Cluster: "c", Address: "10.0.0.1:80", Reason: Active, Since: timestamppb.Now(), ProbeError: text},
		}})
		if len(kept.GetDown()) != 1 || kept.GetDown()[0].GetProbeError() != want {
			t.Errorf("%q: kept %v", text, kept)
		}
	}
}
