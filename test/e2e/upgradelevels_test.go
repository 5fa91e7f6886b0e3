//go:build e2e

package e2e

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	plugins "github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/control"
)

// devOf starts `muster dev` of a program, without gateways.
func devOf(t *testing.T, binary string) *control.Dev {
	t.Helper()
	dev, err := control.StartDev(t.Context(), control.DevConfig{Binary: binary, DataDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(dev.Close)
	return dev
}

// command runs a program's command line against a server. With refusal set, it must fail with that text.
func command(t *testing.T, dev *control.Dev, binary, refusal, stdin string, args ...string) {
	t.Helper()
	api := *dev.API
	api.Binary = binary
	_, err := api.CLI(t.Context(), stdin, args...)
	if (err != nil) != (refusal != "") || (err != nil && !strings.Contains(err.Error(), refusal)) {
		t.Fatalf("muster %s: %v, want the refusal %q", strings.Join(args, " "), err, refusal)
	}
}

// A real server of level 1 accepts every configuration that the table of level 1 and a group of level 2
// allow. Otherwise a mixed cluster would store what that server leaves out.
func TestUpgrade_TableOfLevel1IsTrue(t *testing.T) {
	dev := devOf(t, released(t, "68CA236"))
	if _, err := dev.Admin.CreateGroup(t.Context(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "empty"}}); err != nil {
		t.Fatal(err)
	}
	current := newSiteHere(t)
	current.group(t, "empty")
	if _, err := current.CLI(t.Context(), "", "group", "update", "empty", "--level", "2"); err != nil {
		t.Fatal(err)
	}
	cases, err := behaviour.Load("behaviour/testdata")
	if err != nil {
		t.Fatal(err)
	}
	decoder, allowed := resource.Decoder{Plugins: plugins.Set()}, 0
	for _, c := range cases {
		w, err := behaviour.NewWorld(c, authority)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range slices.Sorted(maps.Keys(c.Configs)) {
			config, _ := w.Expand(c.Configs[name])
			file, _ := decoder.File(name, []byte(config))
			if file == nil || len(file.Resources) == 0 {
				continue // it needs Redis, which level 1 lacks anyway
			}
			req, lacks := &musterv1.CommitRequest{Group: "empty", DryRun: true}, ""
			for _, r := range file.Resources {
				req.Changes = append(req.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
				lacks += level.First.Lacks(r) + owner.Of(r) // owners are a feature of servers, which the table does not list
			}
			_, err := dev.Admin.Commit(t.Context(), req)
			if lacks == "" && err != nil { // the compiler knows the level of conditions
				if _, refusal := current.Admin.Commit(t.Context(), req); strings.Contains(status.Convert(refusal).Message(), "needs level 4") {
					continue
				}
			}
			switch {
			case lacks == "" && err == nil:
				allowed++
			case lacks == "" || (err != nil && status.Code(err) != codes.InvalidArgument):
				t.Errorf("%s/%s: %v", c.Name, name, err)
			case err == nil:
				t.Logf("%s/%s is accepted, although the table lacks %s", c.Name, name, lacks)
			}
		}
		w.Close()
	}
	if allowed < 50 {
		t.Errorf("only %d configurations are of level 1", allowed)
	}
}

func TestUpgrade_OlderCommandLines(t *testing.T) {
	level1, level2 := released(t, "68CA236"), releasedBinary(t, "4413781")
	dev := devOf(t, muster)
	const route = `routes: [{id: admin, name: admin, uris: [/admin], upstream: {nodes: [{host: 127.0.0.1, port: 1, weight: 1}]}`
	const plain, guarded = route + "}]", route + ", plugin_config_id: guard}]\nplugin_configs: [{id: guard, plugins: {key-auth: {}}}]"
	command(t, dev, muster, "", guarded, "apply", "-f", "-")
	command(t, dev, level1, "route.plugin_config_id", "", "dump")
	command(t, dev, level1, "route.plugin_config_id", plain, "apply", "-f", "-")
	for _, binary := range []string{level1, level2} {
		// Level 1 cannot parse a backup with the kind plugin_config.
		refusal := map[string]string{level1: "snapshot"}[binary]
		command(t, dev, binary, refusal, "", "snapshot", "save", filepath.Join(t.TempDir(), "backup"))
	}
	command(t, dev, level2, "", "", "dump")
	command(t, dev, level2, "", plain, "apply", "-f", "-")
	command(t, dev, level1, "", "", "dump")
}

// An older server stops at a group of the newest level, and takes a backup of it once the level is lowered.
func TestUpgrade_GoingBack(t *testing.T) { forEachRelease(t, goBack) }

func goBack(t *testing.T, old string, at level.Level) {
	dev := devOf(t, muster)
	raised, lowered := filepath.Join(t.TempDir(), "raised"), filepath.Join(t.TempDir(), "lowered")
	command(t, dev, muster, "", "", "snapshot", "save", raised)
	command(t, dev, muster, "", "", "group", "update", "default", "--level", at.String())
	command(t, dev, muster, "", "", "snapshot", "save", lowered)

	dev.Kill()
	dev.Config.Binary = old
	if err := dev.Restart(t.Context()); err == nil || !strings.Contains(err.Error(), "newer version") {
		t.Errorf("the older server on the same directory: %v", err)
	}

	fresh := devOf(t, old)
	command(t, fresh, old, fmt.Sprint("format ", level.Newest.Release().Format), "", "snapshot", "restore", raised, "--yes")
	command(t, fresh, old, "", "", "snapshot", "restore", lowered, "--yes")
	refusal := "does not support --level"
	if at.Has(level.GroupLevels) {
		refusal = "does not support level " + level.Newest.String()
	}
	command(t, fresh, muster, refusal, "", "group", "update", "default", "--level", level.Newest.String())
}
