package state

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestReferrers_OfCustomPluginsSurviveASnapshot(t *testing.T) {
	commit := &musterv1.CommitCommand{Group: "g", DeletedSecrets: []string{"$env://GONE"}}
	for _, r := range []*musterv1.Resource{
		{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "r", Plugins: map[string]*structpb.Struct{"own": {}, "cors": {}}}}},
		{Kind: &musterv1.Resource_CustomPlugin{CustomPlugin: &musterv1.CustomPlugin{
			Id: "own", Env: map[string]string{"KEY": "$env://GONE"}, Module: &musterv1.LuaModule{Requires: []string{"absent"}},
		}}},
	} {
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	s := do(t, New(), &musterv1.Group{Id: "g", Level: GroupLevel}, &musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
	restored, err := RestoreEncoded(s.Encoded())
	if err != nil {
		t.Fatal(err)
	}
	g, _ := restored.Group("g")
	for name, want := range map[string]string{"own": "[route/r]", "absent": "[custom_plugin/own]", "cors": "[]"} {
		var got []resource.Key
		for e := range g.View().Referrers(resource.CustomPluginKey(name)) {
			got = append(got, e.Key)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s has the referrers %v, want %s", name, got, want)
		}
	}
	own, _ := g.View().Get(resource.CustomPluginKey("own"))
	if env, deleted := own.Served().GetCustomPlugin().GetEnv(), g.View().DeletedSecrets(own); len(env) != 0 || len(deleted) != 1 {
		t.Errorf("with a deleted secret, the plugin is served with %v and lacks %v", env, deleted)
	}
}
