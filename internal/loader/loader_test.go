package loader

import (
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func load(t *testing.T, text string, runner Runner) ([]*musterv1.Resource, resource.Problems) {
	t.Helper()
	file, problems := resource.DecodeFile("f.yaml", []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	objects := map[resource.Key]*musterv1.Resource{}
	for _, r := range file.Resources {
		objects[resource.KeyOf(r)] = r
	}
	return file.Resources, New(Group{Lookup: func(key resource.Key) *musterv1.Resource { return objects[key] }}, runner).Load(file.Resources)
}

// chain returns plugins of which each requires the next.
func chain(n int) string {
	text := "custom_plugins:\n- {name: p0, source: 'return {}'}\n"
	for i := 1; i < n; i++ {
		text += fmt.Sprintf("- {name: p%d, source: 'return require(\"p%d\")'}\n", i, i-1)
	}
	return text
}

func TestLoad(t *testing.T) {
	const long = `custom_plugins: [{name: own, source: 'return {priority = 1, access = function() end, schema = {properties = {token = {minLength = 20}}}}'}]
routes: [{id: r, plugins: {own: {token: "%s", _meta: {priority: 2}}}}]`
	const masks = `custom_plugins: [{name: own, source: 'return {priority = 1, access = function(conf) %s("a", conf.rules[2]) end}'}]
routes: [{id: r, plugins: {own: {rules: ['C++ (a)\d', '%s']}}}]`
	worker := &Worker{}
	for _, c := range []struct {
		name, text, want string
		warning          bool
	}{
		{name: "the most libraries", text: chain(resource.MaxModules)},
		{name: "too many", text: chain(resource.MaxModules + 1), want: "custom_plugin/p32: source: requires more than 31 libraries"},
		{name: "a cycle", text: `custom_plugins: [{name: a, source: 'return require("a")'}]`, want: "line 1: loop"},
		{name: "a loop", text: `custom_plugins: [{name: a, source: 'while true do end'}]`, want: "custom_plugin/a: source: line 1: "},
		{name: "no value of env", text: `custom_plugins: [{name: a, source: 'error("got " .. os.getenv("K"))', env: {K: hunter2}}]`, want: "got 1"},
		{name: "a message for a terminal", text: `custom_plugins: [{name: a, source: 'error("\27\255" .. ("x"):rep(9999))'}]`, want: "\ufffd\ufffd" + strings.Repeat("x", maxMessage-2) + "..."},
		{name: "an inline value", text: `routes: [{id: r, plugins: {serverless-pre-function: {functions: ['return 1']}}}]`, want: "functions[0]: the code must return a function"},
		{name: "an inline phase", text: `routes: [{id: r, plugins: {serverless-pre-function: {phase: log, functions: ['return function() ngx.say() end']}}}]`, want: "fails in log", warning: true},
		{name: "a lookbehind in conf", text: fmt.Sprintf(masks, "ngx.re.find", "(?<=a)b"), want: "plugins.own: conf.rules[1] is a regular expression", warning: true},
		{name: "a backreference in conf", text: fmt.Sprintf(masks, "ngx.re.find", `(a)\1`), want: "conf.rules[1] is a regular expression", warning: true},
		{name: "a named group in conf", text: fmt.Sprintf(masks, "ngx.re.find", "(?<name>a)")},
		{name: "no use of ngx.re", text: fmt.Sprintf(masks, "print", "(?<=a)b")},
		{name: "a valid secret", text: fmt.Sprintf(long, strings.Repeat("s", 20))},
		{name: "an invalid secret", text: fmt.Sprintf(long, "short"), want: "route/r: plugins.own: "},
		{name: "a reference", text: fmt.Sprintf(long, "$env://T"), want: "only a server can check", warning: true},
		{name: "a mask", text: fmt.Sprintf(long, "***"), want: "only a server can check", warning: true},
	} {
		_, problems := load(t, c.text, worker.Run)
		if (c.want == "" && len(problems) > 0) || (c.want != "" && (len(problems) != 1 || !strings.Contains(problems.Error(), c.want) || problems[0].Warning != c.warning)) {
			t.Errorf("%s: got %v, want %q", c.name, problems, c.want)
		}
	}
}

func TestLoad_FillsModules(t *testing.T) {
	objects, problems := load(t, `custom_plugins:
  - {name: lib, source: 'return {priority = 7}'}
  - name: own
    source: |
      local lib, json = require("apisix.plugins.lib"), require("cjson")
      return {priority = lib.priority, log = function() end, rewrite = function() ngx.req.set_uri("/") end}
`, (&Worker{}).Run)
	m := objects[1].GetCustomPlugin().GetModule()
	if got := fmt.Sprint(m.GetPriority(), m.GetPhases(), m.GetRequires(), m.GetSetsPath(), len(m.GetDigest())); got != "7 [rewrite log] [lib] true 64" || len(problems) > 0 {
		t.Errorf("got %s, %v", got, problems)
	}
}

// A cached result must never stand for other inputs, and a changed value in env must not load anything.
func TestJobs_HaveADigestOfTheirInputs(t *testing.T) {
	const text = `custom_plugins:
  - {name: lib, source: 'return {a = 1}', env: {NAME: value}}
  - {name: own, source: 'require("lib") return {priority = 1, access = function() end}'}
routes: [{id: r, plugins: {own: {field: 1}}}]`
	worker, seen, fresh := &Worker{}, map[Digest]bool{}, 0
	runner := func(job Job) (Result, bool) {
		if !seen[job.Digest] {
			seen[job.Digest], fresh = true, fresh+1
		}
		return worker.Run(job)
	}
	_, _ = load(t, text, runner)
	for _, c := range []struct {
		old, with string
		jobs      int
	}{{"value", "other", 0}, {"id: r", "id: s", 0}, {"field: 1", "field: 2", 1}, {"NAME", "OTHER", 3}, {"a = 1", "a = 2", 4}} {
		fresh = 0
		_, _ = load(t, strings.Replace(text, c.old, c.with, 1), runner)
		if fresh != c.jobs {
			t.Errorf("%s needs %d new jobs, want %d", c.with, fresh, c.jobs)
		}
	}
}

func TestLoad_SaysWhereALibraryMustBe(t *testing.T) {
	_, problems := load(t, `custom_plugins: [{name: own, source: 'return require("lib").plugin'}]`, (&Worker{}).Run)
	if refused, _ := problems.Warnings(); len(refused) != 1 || !strings.Contains(refused[0].Hint, "in the files too") {
		t.Errorf("got %v", problems)
	}
}
