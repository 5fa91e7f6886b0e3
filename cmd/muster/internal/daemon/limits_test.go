package daemon

import (
	"log/slog"
	"math"
	"path"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/spf13/pflag"
)

func TestGatewayLimits_FollowTheMachineUnlessGiven(t *testing.T) {
	checkLimits(t, false, []limitCase{
		{"", machine{memoryMB: 512, files: 1024}, 384, 384, ""},
		{"", machine{memoryMB: 64 << 10, files: 524288}, 48 << 10, 50000, ""},
		{"", machine{memoryMB: 128, files: 65536}, 96, 32256, ""},
		{"", machine{files: math.MaxInt32}, 0, 50000, ""},
		{"--max-heap 5 --max-heap auto --max-connections auto", machine{memoryMB: 512, files: 256}, 384, 96, ""},
		{"--max-heap 0 --max-connections 100000", machine{memoryMB: 512, files: 524288}, 0, 100000, ""},
		{"--max-heap 512", machine{memoryMB: 512, files: 1024}, 512, 384, "before --max-heap"},
		{"--max-connections 385", machine{memoryMB: 512, files: 1024}, 384, 385, "before --max-connections"},
	})
}

func TestEnvoyLimits_FollowTheCgroupUnlessGiven(t *testing.T) {
	const many = 262144
	checkLimits(t, true, []limitCase{
		{"", machine{memoryMB: 512, capped: true, files: many}, 336, 50000, ""},
		{"", machine{memoryMB: 8192, capped: true, files: 256}, 6096, 96, ""},
		{"", machine{memoryMB: 64, capped: true, files: many}, 36, 50000, ""},
		{"", machine{memoryMB: 64 << 10, files: many}, 2048, 50000, ""},
		{"", machine{files: math.MaxInt32}, 2048, 50000, ""},
		{"", machine{memoryMB: 1024, files: many}, 2048, 50000, "before --max-heap"},
		{"--max-heap 448", machine{memoryMB: 512, capped: true, files: many}, 448, 50000, "before --max-heap"},
		{"--max-heap 0 --max-connections 100000", machine{memoryMB: 512, capped: true, files: many}, 0, 100000, ""},
		{"--max-heap 4096", machine{memoryMB: 8192, files: many}, 4096, 50000, ""},
		{"--max-heap 0x100 --max-connections 50_000", machine{memoryMB: 512, files: 1024}, 256, 50000, "before --max-connections"},
		{"--max-connections " + strconv.Itoa(math.MaxInt), machine{files: many}, 2048, math.MaxInt, "before --max-connections"},
	})
}

type limitCase struct {
	args                string
	machine             machine
	heapMB, connections int
	warning             string
}

func checkLimits(t *testing.T, envoy bool, cases []limitCase) {
	t.Helper()
	for _, tc := range cases {
		l := planeLimits{envoy: envoy}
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
		if got := log.String(); !strings.Contains(got, tc.warning) || (tc.warning == "" && got != "") {
			t.Errorf("%q on %+v warns %q, want %q", tc.args, tc.machine, got, tc.warning)
		}
	}
}

func TestGatewayLimits_RefuseBadValues(t *testing.T) {
	var l planeLimits
	for _, bad := range []string{"-1", "", "1G", "2147483648"} {
		if l.heapMB.Set(bad) == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
	if err := l.connections.Set("0"); err != nil || l.check() == nil {
		t.Errorf("--max-connections 0: Set says %v, and check %v", err, l.check())
	}
}

func TestMemoryHigh_IsTheLowestAlongThePath(t *testing.T) {
	for _, tc := range []struct {
		name, cgroup string
		high         map[string]string
		want         uint64
	}{
		{"own", "0::/a.slice/b.service\n", map[string]string{"a.slice/b.service": "100", "a.slice": "200"}, 100},
		{"ancestor", "0::/a.slice/b.service\n", map[string]string{"a.slice/b.service": "300", "a.slice": "200"}, 200},
		{"above an unlimited one", "0::/a/b/c\n", map[string]string{"a/b/c": "max", "a": "200"}, 200},
		{"sibling", "0::/a/b\n", map[string]string{"a/b": "max", "a/c": "100"}, 0},
		{"cgroup namespace", "0::/\n", map[string]string{"": "100"}, 100},
		{"own cgroup mounted as the root", "0::/docker/1234\n", map[string]string{"": "100"}, 100},
		{"outside the namespace", "0::/../a\n", map[string]string{"": "100"}, 0},
		{"after a named hierarchy", "1:name=systemd:/b\n0::/a\n", map[string]string{"a": "200", "b": "100"}, 200},
		{"cgroup v1", "4:memory:/a\n", map[string]string{"a": "100"}, 0},
		{"no cgroups", "", nil, 0},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(tc.cgroup)}}
		for dir, value := range tc.high {
			root[path.Join("sys/fs/cgroup", dir, "memory.high")] = &fstest.MapFile{Data: []byte(value + "\n")}
		}
		if got := memoryHigh(root); got != tc.want {
			t.Errorf("%s: %d, want %d", tc.name, got, tc.want)
		}
	}
}
