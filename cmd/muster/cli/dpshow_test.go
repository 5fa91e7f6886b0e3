package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestConfigurationTable_ExplainsWhatTheDiffLacks(t *testing.T) {
	for want, resp := range map[string]*musterv1.GetDataPlaneResponse{
		"previous secrets of route/r.": {PendingSecrets: []*musterv1.ResourceKey{{Kind: musterv1.Kind_KIND_ROUTE, Id: "r"}}},
	} {
		out := &cmdline.Table{}
		configurationTable(out, resp, nil)
		var text strings.Builder
		if err := out.Flush(&text); err != nil || !strings.Contains(text.String(), want) {
			t.Errorf("want %q in %q", want, text.String())
		}
	}
}
