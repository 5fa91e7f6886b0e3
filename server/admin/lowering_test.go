package admin

import (
	"fmt"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

func TestClosedByLevel(t *testing.T) {
	const untyped = `{services: [{id: s, upstream: {nodes: []}}], stream_routes: [{id: r, server_port: 5, service_id: s}]}`
	for _, c := range []struct {
		name, file string
		from, to   uint32
		want       string
	}{
		{"a stream route of a service without a type", untyped, 5, 4, "[stream_route/r]"},
		{"a route without an upstream", `routes: [{id: r, uri: /a, plugins: {fault-injection: {abort: {http_status: 200}}}}]`, 5, 4, "[route/r]"},
		{"a stream service", `services: [{id: s, upstream: {scheme: tcp, nodes: []}, stream_routes: [{id: r, server_port: 5}]}]`, 5, 4, "[]"},
		{"an object that is already closed", untyped, 4, 3, "[]"},
		{"a raise", untyped, 3, 4, "[]"},
	} {
		file, problems := resource.DecodeFile("test.yaml", []byte(c.file))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		viewAt := func(level uint32) state.View {
			commit := &musterv1.CommitCommand{Group: "g"}
			for _, r := range file.Resources {
				commit.Changes = append(commit.Changes, put(r))
			}
			s, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: level}}})
			s, result := s.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
			if result.Err != nil {
				t.Fatal(result.Err)
			}
			g, _ := s.Group("g")
			return g.View()
		}
		var got []resource.Key
		for _, p := range closedByLevel(viewAt(c.from), viewAt(c.to)) {
			got = append(got, p.Object)
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: got %v, want %s", c.name, got, c.want)
		}
	}
}
