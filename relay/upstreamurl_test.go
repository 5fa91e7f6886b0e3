package relay

import (
	"log/slog"
	"strings"
	"testing"
)

func TestNew_WarnsOfAURLBesideOtherUpstreams(t *testing.T) {
	var log strings.Builder
	r, err := New(Config{
		ID: "r", DataDir: t.TempDir(), Addr: "127.0.0.1:0", Insecure: true, UpstreamInsecure: true,
		Upstream: []string{"https://127.0.0.1:1", "127.0.0.1:2"}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
	if !strings.Contains(log.String(), "address=https://127.0.0.1:1") {
		t.Errorf("the log is %q", log.String())
	}
}
