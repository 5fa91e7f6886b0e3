package grouplist

import (
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestFilter_AsksOnlyAboutChangedGroups(t *testing.T) {
	var asked []string
	f := Filter{Keep: func(g *state.Group) bool {
		asked = append(asked, g.ID())
		return g.Meta().GetDescription() == "keep"
	}}
	create := func(id, description string) *musterv1.Command {
		return &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: id, Description: description}}}
	}
	update := func(id, description string) *musterv1.Command {
		return &musterv1.Command{Command: &musterv1.Command_UpdateGroup{UpdateGroup: &musterv1.Group{Id: id, Description: description}}}
	}
	st := state.New()
	for i, step := range []struct {
		command     *musterv1.Command
		asked, kept []string
	}{
		{create("b", "keep"), []string{"b"}, []string{"b"}},
		{create("a", ""), []string{"a"}, []string{"b"}},
		{update("a", "keep"), []string{"a"}, []string{"a", "b"}},
		{update("b", ""), []string{"b"}, []string{"a"}},
		{&musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "a"}}}, nil, nil},
	} {
		var result state.Result
		if st, result = st.Apply(step.command); result.Err != nil {
			t.Fatal(result.Err)
		}
		asked = nil
		var kept []string
		for _, g := range f.Of(st) {
			kept = append(kept, g.ID())
		}
		if !slices.Equal(asked, step.asked) || !slices.Equal(kept, step.kept) {
			t.Errorf("step %d: asked about %v and kept %v, want %v and %v", i, asked, kept, step.asked, step.kept)
		}
	}
}
