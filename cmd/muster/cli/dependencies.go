package cli

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/discovery"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// dependencyLines describes each failing dependency of data planes once, with its oldest failure. Advice on
// registries follows.
func dependencyLines(env cmdline.Env, dps []*musterv1.DataPlane) []string {
	type failing struct {
		oldest  *musterv1.FailingDependency
		ids     []string
		dropped uint64
	}
	var order []*failing
	byService := map[[2]string]*failing{}
	for _, dp := range dps {
		for _, d := range dp.GetFailingDependencies() {
			service := [2]string{d.GetKind(), d.GetAddress()}
			f := byService[service]
			if f == nil {
				f = &failing{oldest: d}
				byService[service], order = f, append(order, f)
			}
			if d.GetSince().AsTime().Before(f.oldest.GetSince().AsTime()) {
				f.oldest = d
			}
			f.ids = append(f.ids, dp.GetId())
			f.dropped += d.GetDroppedLines()
		}
	}
	var lines, advice []string
	for _, f := range order {
		total := proto.CloneOf(f.oldest)
		total.DroppedLines = f.dropped
		lines = append(lines, dependencyLine(env, total, several(f.ids)))
		if text := discovery.Advice(f.oldest.GetKind()); text != "" && !slices.Contains(advice, text) {
			advice = append(advice, text)
		}
	}
	return append(lines, advice...)
}

// relayDependencyLines describes what fails for each relay, once for all its groups.
func relayDependencyLines(env cmdline.Env, relays []*musterv1.Relay) (lines []string) {
	for _, r := range relays {
		for _, d := range r.GetFailingDependencies() {
			if line := dependencyLine(env, d, "relay "+r.GetId()); !slices.Contains(lines, line) {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

func serverDependencyLines(env cmdline.Env, failing []*musterv1.FailingDependency) []string {
	var lines []string
	for _, d := range failing {
		lines = append(lines, dependencyLine(env, d, "group "+d.GetGroup()))
	}
	return lines
}

func dependencyLine(env cmdline.Env, d *musterv1.FailingDependency, who string) string {
	if wire.IsOverload(d.GetKind()) {
		return fmt.Sprintf("%s reached the limit on %s (since %s): %s", who, d.GetAddress(), env.Ago(d.GetSince()), d.GetCause())
	}
	line := fmt.Sprintf("%s %s is failing for %s (since %s): %s", d.GetKind(), d.GetAddress(), who, env.Ago(d.GetSince()), d.GetCause())
	if n := d.GetDroppedLines(); n > 0 {
		line += fmt.Sprintf("; dropped lines: %d", n)
	}
	return line
}
