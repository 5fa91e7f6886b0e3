package daemon

import (
	"log/slog"
	"math"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestGatewayLimits_FollowTheMachineUnlessGiven(t *testing.T) {
	for _, tc := range []struct {
		args                string
		machine             machine
		heapMB, connections int
		warning             string
	}{
		{"", machine{memoryMB: 512, files: 1024}, 384, 384, ""},
		{"", machine{memoryMB: 64 << 10, files: 524288}, 48 << 10, 50000, ""},
		{"", machine{memoryMB: 128, files: 65536}, 96, 32256, ""},
		{"", machine{files: math.MaxInt32}, 0, 50000, ""},
		{"--max-heap 5 --max-heap auto --max-connections auto", machine{memoryMB: 512, files: 256}, 384, 96, ""},
		{"--max-heap 0 --max-connections 100000", machine{memoryMB: 512, files: 524288}, 0, 100000, ""},
		{"--max-heap 512", machine{memoryMB: 512, files: 1024}, 512, 384, "before --max-heap"},
		{"--max-connections 385", machine{memoryMB: 512, files: 1024}, 384, 385, "before --max-connections"},
	} {
		var l gatewayLimits
		fl := pflag.NewFlagSet("", pflag.ContinueOnError)
		l.add(fl)
		if err := fl.Parse(strings.Fields(tc.args)); err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		heapMB, connections := l.on(tc.machine, slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})))
		if heapMB != tc.heapMB || connections != tc.connections {
			t.Errorf("%q on %+v: %d MB and %d connections, want %d and %d", tc.args, tc.machine, heapMB, connections, tc.heapMB, tc.connections)
		}
		if got := log.String(); !strings.Contains(got, tc.warning) || tc.warning == "" && got != "" {
			t.Errorf("%q on %+v warns %q, want %q", tc.args, tc.machine, got, tc.warning)
		}
	}
}

func TestGatewayLimits_RefuseBadValues(t *testing.T) {
	var l gatewayLimits
	for _, bad := range []string{"-1", "", "1G", "2147483648"} {
		if l.heapMB.Set(bad) == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
	if err := l.connections.Set("0"); err != nil || l.check() == nil {
		t.Errorf("--max-connections 0: Set says %v, and check %v", err, l.check())
	}
}
