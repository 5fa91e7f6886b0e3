package upgrade

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

func TestCheck_ListsKeptSlashesAndQuotas(t *testing.T) {
	const (
		routes = `
routes:
- {id: prefix, uri: /a/*, upstream: {nodes: {"10.0.0.1:80": 1}}, plugins: {proxy-rewrite: {regex_uri: ["^/a/(.*)", "/b/$1"]}}}
- {id: regex, uri: /u/*, upstream: {nodes: {"10.0.0.1:80": 1}}, plugins: {proxy-rewrite: {regex_uri: ["^/u/([^/]+)$", "/b/$1"]}}}`
		limit = "limit-count: {count: 1, time_window: 1"
	)
	for text, want := range map[string]string{
		routes: "settings/group",
		"settings: {keep_escaped_slashes: true}" + routes:                           "route/regex",
		"settings: {keep_escaped_slashes: false}" + routes:                          "",
		"consumers: [{username: ann, plugins: {" + limit + "}}}]":                   "consumer/ann",
		"consumer_groups: [{id: gold, plugins: {" + limit + "}}}]":                  "consumer_group/gold",
		"consumers: [{username: ann, plugins: {" + limit + ", key: remote_addr}}}]": "",
		"global_rules: [{id: g, plugins: {" + limit + "}}}]":                        "",
	} {
		file, problems := resource.DecodeFile("case.yaml", []byte(text))
		commit := &musterv1.CommitCommand{Group: "g"}
		for _, r := range file.Resources {
			commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		}
		st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
		st, result := st.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
		if result.Err != nil {
			t.Fatal(problems, result.Err)
		}
		g, _ := st.Group("g")
		var got []string
		for _, c := range Check(g, nil) {
			got = append(got, resource.KeyFromProto(c.GetObject()).String())
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: the check lists %q, want %q", text, got, want)
		}
	}
}
