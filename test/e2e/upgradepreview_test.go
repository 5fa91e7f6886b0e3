//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/test/e2e/behaviour"
)

const generalFeaturesFile = "testdata/general_features.txt"

// A server of 0.5 ignores a field of UpdateGroup that it does not know, and would raise the level.
func TestUpgrade_DryRunChangesNoLevelAtAnOlderServer(t *testing.T) {
	dev := devOf(t, released(t, "1BC0432"))
	levelIs := func(want level.Level) {
		t.Helper()
		got, err := dev.Admin.GetGroup(t.Context(), &musterv1.GetGroupRequest{Group: "default"})
		if err != nil || got.GetGroup().GetLevel() != uint32(want) {
			t.Fatalf("the group has level %d (%v), want %s", got.GetGroup().GetLevel(), err, want)
		}
	}
	const refusal = "is older than this command"
	command(t, dev, muster, refusal, "", "group", "update", "default", "--level", "4", "--dry-run")
	levelIs(level.Fifth)
	command(t, dev, muster, "", "", "group", "update", "default", "--level", "4")
	command(t, dev, muster, refusal, "", "group", "update", "default", "--level", "5", "--dry-run")
	levelIs(level.Fourth)
	command(t, dev, muster, "", "", "group", "update", "default", "--level", "5")
	levelIs(level.Fifth)
}

// TestUpgrade_PreviewIsComplete runs each behaviour case on the embedded gateway and on the newest Envoy, at each two neighbouring levels
// from 4 on that accept it. The preview must announce every difference of a response or of an upstream's request: it names an object that
// the request uses, or a line in generalFeaturesFile names a feature that no field causes.
func TestUpgrade_PreviewIsComplete(t *testing.T) {
	t.Run("gateway", func(t *testing.T) {
		checkPreviews(t, func(t *testing.T, s *site, group string) *plane { return s.startGateway(t, group) })
	})
	t.Run("envoy", func(t *testing.T) {
		checkPreviews(t, func(t *testing.T, s *site, group string) *plane { return s.startEnvoy(t, group, envoys[0]) })
	})
}

// planeStarter starts a data plane in a group.
type planeStarter func(t *testing.T, s *site, group string) *plane

func checkPreviews(t *testing.T, start planeStarter) {
	s, lines, cases := newSiteHere(t), readGeneralLines(t), loadCases(t)
	var ran, compared atomic.Int64
	var running errgroup.Group
	running.SetLimit(8) // most cases wait for something
	for _, c := range cases {
		running.Go(func() error {
			t.Run(c.Name, func(t *testing.T) {
				ran.Add(1)
				w, _ := newWorld(t, c)
				runs := &caseRuns{site: s, start: start, c: c, world: w, byLevel: map[level.Level][]*caseRun{}}
				for l := level.Fourth; l < level.Newest; l++ {
					if runs.get(t, l, 0) != nil && runs.get(t, l+1, 0) != nil {
						compared.Add(1)
						runs.compare(t, l, lines)
					}
				}
			})
			return nil
		})
	}
	_ = running.Wait()
	t.Logf("%d cases, compared at %d pairs of levels", ran.Load(), compared.Load())
	if ran.Load() < int64(len(cases)) { // -run has selected some
		return
	}
	if pairs := len(cases) * int(level.Newest-level.Fourth); compared.Load() < int64(pairs*4/5) {
		t.Errorf("only %d of %d pairs of levels accept their case", compared.Load(), pairs)
	}
	for _, line := range lines {
		if !line.used.Load() {
			t.Errorf("%s: no difference matches `%s %s`; remove the line", generalFeaturesFile, line.feature, line.pattern)
		}
	}
}

// generalLine attributes differences to a feature that no field causes.
type generalLine struct {
	feature string
	pattern *regexp.Regexp
	used    atomic.Bool
}

func readGeneralLines(t *testing.T) (lines []*generalLine) {
	t.Helper()
	data, err := os.ReadFile(generalFeaturesFile)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(data)) {
		if feature, pattern, found := strings.Cut(line, " "); found && feature != "#" {
			lines = append(lines, &generalLine{feature: feature, pattern: regexp.MustCompile(strings.TrimSpace(pattern))})
		}
	}
	return lines
}

// caseRun is one run of a case at one level.
type caseRun struct {
	steps []behaviour.Observation
	// previews has those of a raise by one level, by the name of the configuration. It is empty at the newest level.
	previews map[string]*musterv1.PreviewLevelResponse
	// routes has the route of each step's request and its service, by the step's index in steps. Untraceable requests have no entry.
	routes map[int][]resource.Key
}

// caseRuns runs a case on demand. All runs share the backends, so that their addresses are no difference.
type caseRuns struct {
	site    *site
	start   planeStarter
	c       *behaviour.Case
	world   *behaviour.World
	byLevel map[level.Level][]*caseRun
}

// get returns the nth run at a level, or nil if the level does not accept the case.
func (r *caseRuns) get(t *testing.T, l level.Level, n int) *caseRun {
	for len(r.byLevel[l]) <= n {
		var run *caseRun
		if !t.Run("level-"+l.String(), func(t *testing.T) { run = r.run(t, l) }) {
			t.FailNow()
		}
		r.byLevel[l] = append(r.byLevel[l], run)
	}
	return r.byLevel[l][n]
}

func (r *caseRuns) run(t *testing.T, l level.Level) *caseRun {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	at := *r.site
	at.level = l
	g := &testGroup{site: &at, id: fmt.Sprintf("%s-%s-%d", groupOf(r.c), l, len(r.byLevel[l]))}
	at.group(t, g.id)
	configs := map[string]string{}
	run := &caseRun{previews: map[string]*musterv1.PreviewLevelResponse{}, routes: map[int][]resource.Key{}}
	// The configurations are stored in the order of the steps, because a refusal can depend on the one before.
	for _, step := range append([]behaviour.Step{{Apply: behaviour.FirstConfig}}, r.c.Steps...) {
		if step.Apply == "" {
			continue
		}
		config, err := r.world.Expand(r.c.Configs[step.Apply])
		if err != nil {
			t.Fatal(err)
		}
		if _, err := at.sync(ctx, g.id, config); err != nil && l < level.Newest {
			return nil
		} else if err != nil {
			t.Fatal(err)
		}
		configs[step.Apply] = config
		if l < level.Newest {
			if run.previews[step.Apply], err = at.Levels.PreviewLevel(ctx, &musterv1.PreviewLevelRequest{Group: g.id, Level: uint32(l + 1)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	revision, err := at.sync(ctx, g.id, configs[behaviour.FirstConfig])
	if err == nil {
		g.planes = []*plane{r.start(t, &at, g.id)}
		err = g.await(ctx, revision)
	}
	if err == nil {
		run.steps, err = r.c.Observe(ctx, r.world, g.planes[0].gate, g.apply)
	}
	if err == nil {
		err = run.trace(ctx, g, configs)
	}
	if err != nil {
		t.Fatal(err)
	}
	return run
}

// trace finds the routes of the requests. It runs after them, so that it does not delay those that count against a limit.
func (run *caseRun) trace(ctx context.Context, g *testGroup, configs map[string]string) error {
	for i, o := range run.steps {
		if i == 0 || o.Config != run.steps[i-1].Config {
			if _, err := g.site.sync(ctx, g.id, configs[o.Config]); err != nil {
				return err
			}
		}
		e := o.Exchange
		resp, err := g.site.Inspect.TraceRequest(ctx, &musterv1.TraceRequestRequest{Group: g.id, Method: e.Method, Url: e.URL, Headers: e.Headers, ClientAddress: e.Client})
		if err == nil {
			run.routes[i] = []resource.Key{resource.KeyFromProto(resp.GetRoute().GetKey()), resource.KeyFromProto(resp.GetRoute().GetServiceKey())}
		}
	}
	return nil
}

// compare fails for the differences between level l and the next that are not announced. Tokens, hashes and the choice of a node vary,
// so a case with such differences is repeated, and only what all runs at one level and none at the other show is a difference.
func (r *caseRuns) compare(t *testing.T, l level.Level, lines []*generalLine) {
	const mostRuns = 12
	var unannounced []string
	for n := range mostRuns {
		below, above := r.get(t, l, n), r.get(t, l+1, n)
		unannounced = nil
		for i, o := range below.steps {
			preview := below.previews[o.Config]
			for _, fact := range factDifferences(r.byLevel[l][:n+1], r.byLevel[l+1][:n+1], i) {
				difference := fmt.Sprintf("%s | %.200s | %.200s", r.c.Name, r.c.Steps[o.Step], fact)
				if generalFeature(preview, lines, difference) {
					continue
				}
				if features := featuresOfRequest(preview, below.routes[i], above.routes[i]); len(features) > 0 {
					t.Logf("%s: %s", features, difference)
				} else {
					unannounced = append(unannounced, difference)
				}
			}
		}
		if len(unannounced) == 0 {
			return
		}
	}
	t.Errorf("the preview of a raise from level %s does not announce:\n%s\nAdd a check to the compiler, or a line to %s.",
		l, strings.Join(unannounced, "\n"), generalFeaturesFile)
}

// factDifferences returns the facts of a step that a raise removes (-) or adds (+). Another status explains all other differences.
func factDifferences(below, above []*caseRun, step int) []string {
	only := func(sign string, these, others []*caseRun) (facts []string) {
		for _, fact := range slices.Sorted(maps.Keys(these[0].steps[step].Facts)) {
			has := func(run *caseRun) bool { return run.steps[step].Facts[fact] }
			if !slices.ContainsFunc(these, func(run *caseRun) bool { return !has(run) }) && !slices.ContainsFunc(others, has) {
				facts = append(facts, sign+fact)
			}
		}
		return facts
	}
	all := append(only("-", below, above), only("+", above, below)...)
	if statuses := slices.DeleteFunc(slices.Clone(all), func(fact string) bool { return !strings.HasPrefix(fact[1:], "status ") }); len(statuses) > 0 {
		return []string{strings.Join(statuses, " ")}
	}
	return all
}

// generalFeature reports whether a line attributes a difference to a general feature of the preview, and marks the line as used.
func generalFeature(preview *musterv1.PreviewLevelResponse, lines []*generalLine, difference string) bool {
	for _, line := range lines {
		if line.pattern.MatchString(difference) && slices.ContainsFunc(preview.GetFeatures(), func(f *musterv1.LevelFeature) bool {
			return f.GetName() == line.feature && f.GetClass() == musterv1.FeatureClass_FEATURE_CLASS_GENERAL
		}) {
			line.used.Store(true)
			return true
		}
	}
	return false
}

// featuresOfRequest returns the features with an object that a request may use. Of routes and services only the traced ones count.
func featuresOfRequest(preview *musterv1.PreviewLevelResponse, below, above []resource.Key) (features []string) {
	for _, f := range preview.GetFeatures() {
		if slices.ContainsFunc(f.GetAffected(), func(a *musterv1.AffectedField) bool {
			key := resource.KeyFromProto(a.GetObject())
			isRouting := key.Kind == musterv1.Kind_KIND_ROUTE || key.Kind == musterv1.Kind_KIND_SERVICE
			return !isRouting || below == nil || slices.Contains(below, key) || slices.Contains(above, key)
		}) {
			features = append(features, f.GetName())
		}
	}
	return features
}
