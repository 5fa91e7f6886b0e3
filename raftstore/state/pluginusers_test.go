package state

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestView_PluginUsers(t *testing.T) {
	using := func(names ...string) map[string]*structpb.Struct {
		plugins := map[string]*structpb.Struct{}
		for _, name := range names {
			plugins[name] = &structpb.Struct{}
		}
		return plugins
	}
	entry := func(r *musterv1.Resource) *Entry { return &Entry{Key: resource.KeyOf(r), Resource: r} }
	route := func(id string, names ...string) *Entry {
		return entry(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: id, Plugins: using(names...)}}})
	}
	service := entry(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: "s", Plugins: using("b")}}})
	v := View{}.With([]*Entry{route("both", "a", "b"), route("longer", "a-b"), route("was", "a"), route("none"), service})
	v = v.With([]*Entry{route("was", "c")})
	var asked []string
	var got []resource.Key
	for _, e := range v.PluginUsers(func(name string) bool { asked = append(asked, name); return name == "a" || name == "b" }) {
		got = append(got, e.Key)
	}
	if got, want := fmt.Sprint(asked, got), "[a a-b b c] [service/s route/both]"; got != want {
		t.Errorf("asked about and found %s, want %s", got, want)
	}
}
