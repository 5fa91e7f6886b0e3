package admin

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

func TestCommit_RefusesABypassUnlessItMustBeAccepted(t *testing.T) {
	file, problems := resource.DecodeFile("routes.yaml", []byte(`routes:
- {id: guarded, uri: /a, upstream: {nodes: []}, plugins: {key-auth: {}}}
- {id: open, uri: /a, methods: [GET], upstream: {nodes: []}}`))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	pair := []*musterv1.Change{put(file.Resources[0]), put(file.Resources[1])}
	for name, c := range map[string]struct {
		manager           string
		rollback, refused bool
	}{
		"a person":     {refused: true},
		"a controller": {manager: "controller"},
		"a rollback":   {rollback: true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDiscoveryTest(t, false)
			d.svc.cfg.Compiler = &recordingCompiler{}
			group := &musterv1.Group{Id: "h", Name: "h", Level: state.GroupLevel, Type: state.TypeIngressController}
			d.store.commit(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: group}})
			claim := &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "h", ManagedBy: &c.manager}, UpdateMask: []string{"managed_by"}}
			if _, err := d.svc.UpdateGroup(t.Context(), claim); err != nil {
				t.Fatal(err)
			}
			tx, err := d.svc.commitOf(t.Context(), &musterv1.CommitRequest{Group: "h", Manager: c.manager, Changes: pair})
			if c.rollback {
				for _, changes := range [][]*musterv1.Change{pair, {{Action: &musterv1.Change_Delete{Delete: resource.KeyOf(file.Resources[1]).Proto()}}}} {
					d.store.commit(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "h", Changes: changes}}})
				}
				g, _ := d.store.State().Group("h")
				tx, err = d.svc.rollbackOf(t.Context(), &musterv1.RollbackRequest{Group: "h", ToRevision: g.Revision() - 1, LiftGuards: true})
			}
			if err != nil {
				t.Fatal(err)
			}
			resp, err := d.svc.write(t.Context(), tx)
			said := resp.String()
			if err != nil {
				said = err.Error()
			}
			if (err != nil) != c.refused || !strings.Contains(said, "route/open gets them without key-auth") {
				t.Errorf("got %v, %v", resp, err)
			}
		})
	}
}
