package admin

import (
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestSaveSnapshot_OnlyAnOlderCommandLineMayLoseHistory(t *testing.T) {
	h := newHarness(t)
	for _, c := range []struct {
		agent string
		whole bool
		want  level.Level
	}{
		{"muster-cli/0.4.0", false, level.Fourth},
		{"muster-cli/0.4.0", true, level.Newest},
		{"muster-client", false, level.Newest},
	} {
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("user-agent", c.agent, level.Header, "4"))
		if got := h.svc.backupReader(ctx, &musterv1.SaveSnapshotRequest{WholeHistory: c.whole}); got != c.want {
			t.Errorf("%s, whole_history %t: saved for level %s, want %s", c.agent, c.whole, got, c.want)
		}
	}
}
