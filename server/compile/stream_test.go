package compile_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/server/compile"
)

const untypedStream = `{upstreams: [{id: u, nodes: []}], services: [{id: s, upstream_id: u}], stream_routes: [{id: r, server_port: 5, service_id: s}]}`

func TestFull_AcceptsAStreamRouteOfAServiceWithoutType(t *testing.T) {
	view, _ := newStore(t).commitYAML(untypedStream)
	if _, _, problems := compile.Full(view); len(problems) > 0 {
		t.Errorf("got %v, want no problems", problems)
	}
}

func TestNext_StreamRouteFollowsAServiceWithoutType(t *testing.T) {
	for change, want := range map[string]string{
		`upstreams: [{id: u, scheme: https, nodes: []}]`:                 "is for HTTP requests",
		`upstreams: [{id: u, type: chash, key: remote_addr, nodes: []}]`: "hashes on a request attribute",
		`services: [{id: s, upstream_id: u, plugins: {key-auth: {}}}]`:   "cannot be used on a stream route",
		`services: [{id: s}]`: "neither the route nor its service has an upstream",
	} {
		store := newStore(t)
		compiled, _, problems := compile.Empty().Next(store.commitYAML(untypedStream))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		if _, _, problems = compiled.Next(store.commitYAML(change)); len(problems) != 1 || !strings.Contains(problems[0].Message, want) {
			t.Errorf("%s: got %v, want %q", change, problems, want)
		}
	}
}

func TestNext_WarnsOfALoggerThatAStreamRouteLeavesOut(t *testing.T) {
	store := newStore(t)
	compiled, _, _ := compile.Empty().Next(store.commitYAML(untypedStream))
	compiled, _, problems := compiled.Next(store.commitYAML(`services: [{id: s, upstream_id: u, plugins: {http-logger: {uri: "http://127.0.0.1:1/"}}}]`))
	warnings := compiled.Warnings()
	if len(problems) > 0 || len(warnings) != 1 || warnings[0].Path != "plugins.http-logger" || !strings.Contains(warnings[0].Message, "no effect on stream_route/r") {
		t.Errorf("got %v and the warnings %v", problems, warnings)
	}
}
