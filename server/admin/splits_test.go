package admin

import (
	"maps"
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// putsOf decodes a file in which SPLIT stands for a traffic-split to the upstream 7, and SEVEN for that upstream.
func putsOf(t *testing.T, text string) (changes []*musterv1.Change) {
	t.Helper()
	if text == "" {
		return nil
	}
	file, problems := resource.DecodeFile("f.yaml", []byte(strings.NewReplacer(
		"SPLIT", "plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: 7}]}]}}",
		"SEVEN", `upstreams: [{id: "7", name: seven, nodes: []}]`,
		"NODES", "upstream: {nodes: []}",
	).Replace("{"+text+"}")))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	for _, r := range file.Resources {
		changes = append(changes, put(r))
	}
	return changes
}

func TestCommit_KeepsTheUpstreamOfASplit(t *testing.T) {
	const (
		bare     = "services: [{id: s, NODES}]"
		named    = "services: [{id: s, NODES, SEVEN}]"
		disabled = "routes: [{id: r, uri: /, service_id: s, status: 0, SPLIT}]"
		config   = "plugin_configs: [{id: p, SPLIT}]"
		twoUsers = "routes: [{id: a, uri: /a, service_id: s, status: 0, plugin_config_id: p}, {id: b, uri: /b, service_id: s, status: 0, plugin_config_id: p}]"
	)
	seven := []*musterv1.Change{del(musterv1.Kind_KIND_UPSTREAM, "7")}
	for name, c := range map[string]struct {
		stored, puts string
		deletes      []*musterv1.Change
		refused      string // the object with the split
	}{
		"a service without routes":       {stored: "SEVEN, services: [{id: s, NODES, SPLIT}]", deletes: seven, refused: "service/s"},
		"a plugin config without routes": {stored: "SEVEN, " + config, deletes: seven, refused: "plugin_config/p"},
		"a disabled route":               {stored: "SEVEN, " + bare + ", " + disabled, deletes: seven, refused: "route/r"},
		"a disabled plugin": {
			stored:  "SEVEN, plugin_configs: [{id: p, plugins: {traffic-split: {_meta: {disable: true}, rules: [{weighted_upstreams: [{upstream_id: '7', weight: 1}]}]}}}]",
			deletes: seven, refused: "plugin_config/p",
		},
		"a split of the same transaction": {stored: "SEVEN", puts: config, deletes: seven, refused: "changes[0].put.plugin_config"},

		"of a service, for its split":        {stored: "services: [{id: s, NODES, SEVEN, SPLIT}]", puts: "services: [{id: s, NODES, SPLIT}]", refused: "changes[0].put.service"},
		"of a service, for a disabled route": {stored: named + ", " + disabled, puts: bare, refused: "route/r"},
		"of a service, for a plugin config":  {stored: named + ", " + config + ", " + twoUsers, puts: bare, refused: "plugin_config/p"},
		"of a service and of the group":      {stored: "SEVEN, " + named + ", " + disabled, puts: bare, deletes: seven, refused: "route/r"},
		"of only one of a plugin config's services": {
			stored: "SEVEN, services: [{id: s, NODES, SEVEN}, {id: t, NODES}], " + config + ", " + strings.Replace(twoUsers, "service_id: s", "service_id: t", 1), deletes: seven, refused: "plugin_config/p",
		},

		"the split is removed too":      {stored: "SEVEN, services: [{id: s, NODES, SPLIT}]", puts: bare, deletes: seven},
		"its object is deleted too":     {stored: "SEVEN, " + bare + ", " + disabled, deletes: append(slices.Clone(seven), del(musterv1.Kind_KIND_SERVICE, "s"))},
		"it moves into the service":     {stored: "SEVEN, " + bare + ", " + config + ", " + twoUsers, puts: named, deletes: seven},
		"it moves into the group":       {stored: named + ", " + disabled, puts: "SEVEN, " + bare},
		"another service's split":       {stored: "services: [{id: s, NODES, SEVEN}, {id: t, NODES, SEVEN, SPLIT}]", puts: bare},
		"a dangling split is written":   {stored: "services: [{id: s, NODES, SPLIT}]", puts: "services: [{id: s, desc: new, NODES, SPLIT}]"},
		"a dangling split is repaired":  {stored: config, puts: "SEVEN"},
		"a dangling split to a third":   {stored: "upstreams: [{id: u, nodes: []}], " + config, deletes: []*musterv1.Change{del(musterv1.Kind_KIND_UPSTREAM, "u")}},
		"and to a third of its service": {stored: "services: [{id: s, NODES, upstreams: [{name: u, nodes: []}]}], " + disabled, puts: bare},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDiscoveryTest(t, false)
			d.commit(putsOf(t, c.stored)...)
			var want []string
			if c.refused != "" {
				want = []string{c.refused + ".plugins.traffic-split.rules[0].weighted_upstreams[0].upstream_id"}
			}
			for _, dryRun := range []bool{true, false} {
				_, err := d.admin.Commit(d.as(editorKey), &musterv1.CommitRequest{Group: "g", DryRun: dryRun, Changes: append(putsOf(t, c.puts), c.deletes...)})
				got := slices.Collect(maps.Keys(violationsIn(err)))
				if !slices.Equal(got, want) || (err != nil) != (want != nil) || (err != nil && strings.Count(err.Error(), `upstream "7" would be deleted`) != 1) {
					t.Errorf("dry run %v: got %v at %q, want a refusal at %q", dryRun, err, got, want)
				}
			}
		})
	}
}

func TestCommit_KeepsTheUpstreamThatASecretNames(t *testing.T) {
	d := newDiscoveryTest(t, false)
	d.svc.cfg.Secrets = oneSecret("sesame")
	d.commit(putsOf(t, "upstreams: [{id: sesame, nodes: []}], plugin_configs: [{id: p, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: '$env://LIVE'}]}]}}}]")...)
	_, err := d.admin.Commit(d.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{del(musterv1.Kind_KIND_UPSTREAM, "sesame")}})
	if err == nil || !strings.Contains(err.Error(), "plugin_config/p") || strings.Contains(err.Error(), "sesame") {
		t.Errorf("got %v", err)
	}
}

func TestCommit_KeepsTheUpstreamOfASplitWhoseSecretIsDeleted(t *testing.T) {
	d := newDiscoveryTest(t, false)
	d.svc.cfg.Secrets = oneSecret("sesame")
	d.commit(putsOf(t, "SEVEN, plugin_configs: [{id: p, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: 7, headers: {set: {x-a: '$env://A'}}}]}]}}}]")...)
	d.stored(&musterv1.CommitCommand{DeletedSecrets: []string{"$env://A"}})
	_, err := d.admin.Commit(d.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{del(musterv1.Kind_KIND_UPSTREAM, "7")}})
	if err == nil || !strings.Contains(err.Error(), "plugin_config/p") {
		t.Errorf("got %v", err)
	}
}

func TestRollback_MayReturnToADanglingSplit(t *testing.T) {
	d := newDiscoveryTest(t, false)
	dangling := d.commit(putsOf(t, "plugin_configs: [{id: p, SPLIT}]")...)
	d.commit(putsOf(t, "SEVEN")...)
	if _, err := d.admin.Rollback(d.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: dangling.GetRevision()}); err != nil {
		t.Error(err)
	}
}

func TestNow_KeepsTheUpstreamOfASplitOnTheStableSide(t *testing.T) {
	d := newDiscoveryTest(t, false)
	d.commit(putsOf(t, "SEVEN, plugin_configs: [{id: p, SPLIT}]")...)
	d.stored(starting(del(musterv1.Kind_KIND_PLUGIN_CONFIG, "p")))
	_, err := d.admin.Commit(d.as(editorKey), &musterv1.CommitRequest{Group: "g", Now: true, Changes: []*musterv1.Change{del(musterv1.Kind_KIND_UPSTREAM, "7")}})
	if err == nil || !strings.Contains(err.Error(), `upstream "7" would be deleted`) {
		t.Errorf("got %v", err)
	}
}

func TestCommit_RefusesASplitToAnUpstreamThatAnAbortWouldDelete(t *testing.T) {
	d := newDiscoveryTest(t, false)
	d.stored(starting(putsOf(t, "SEVEN")...))
	_, err := d.admin.Commit(d.as(editorKey), &musterv1.CommitRequest{Group: "g", Rollout: noRollout, Changes: putsOf(t, "plugin_configs: [{id: p, SPLIT}]")})
	wantText(t, err, "on the stable side of rollout", "does not exist yet")
}
