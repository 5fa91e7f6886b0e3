package compile_test

import (
	"maps"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
)

func TestDeletedSecret_StopsWorkingUntilItIsRestored(t *testing.T) {
	const ref, secret = "$env://A", "canary-secret"
	const header = `plugins: {proxy-rewrite: {headers: {set: {x-a: "$env://A"}}}}`
	const guard = `plugins: {opa: {host: "http://opa.test", policy: "$env://A"}}`
	const logger = `plugins: {http-logger: {uri: "http://logs.test", auth_header: "$env://A"}}`
	const clientKey = `scheme: https, nodes: [], tls: {client_cert: c, client_key: "$env://A"}`
	const code = `custom_plugins: [{id: own}, {id: lib, env: {A: "$env://A"}}]`
	for name, c := range map[string]struct {
		file, report string
		admin, other uint32
	}{
		"route":         {guarded(header, ``, ``), "route/r responds with 503: the secret $env://A was deleted", 503, 200},
		"service":       {guarded(``, guard, ``), "route/r responds with 503: service/s", 503, 200},
		"plugin config": {guarded(`plugin_config_id: p`, ``, `plugin_configs: [{id: p, `+header+`}]`), "route/r responds with 503: plugin_config/p", 503, 200},
		"client key":    {guarded(``, `upstream: {`+clientKey+`}`, ``), "route/r responds with 503", 503, 200},
		"upstream":      {guarded(``, `upstream_id: u`, `upstreams: [{id: u, `+clientKey+`}]`), "route/r responds with 503", 503, 200},
		"global rule":   {guarded(``, ``, `global_rules: [{id: g, `+guard+`}]`), "route/all responds with 503: global_rule/g", 503, 503},
		"custom plugin": {guarded(`plugins: {own: {}}`, ``, code), "route/r responds with 503: custom_plugin/lib", 503, 200},
		"global code":   {guarded(``, ``, code+`, global_rules: [{id: g, plugins: {own: {}}}]`), "route/all responds with 503: custom_plugin/lib", 503, 503},
		"logger":        {guarded(logger, ``, ``), "", 200, 200},
		"global logger": {guarded(``, ``, `global_rules: [{id: g, `+logger+`}]`), "", 200, 200},
		"certificate":   {guarded(``, ``, `ssls: [{id: c, snis: [a.test], cert: c, key: "$env://A"}]`), "ssl/c is not served", 200, 200},
		"credential": {
			guarded(``, ``, `consumers: [{username: ann, credentials: [{id: c, name: c, type: hmac-auth, config: {key_id: a, secret_key: "$env://A"}}]}]`),
			"credential/ann/c cannot authenticate", 200, 200,
		},
	} {
		t.Run(name, func(t *testing.T) {
			st := newStore(t)
			objects := stored(t, c.file)
			for _, r := range objects {
				if p := r.GetCustomPlugin(); p != nil { // as the leader would
					p.Module = &musterv1.LuaModule{Digest: "d", Phases: []string{"log"}, Requires: []string{"lib"}}
				}
			}
			view, _ := st.commit(objects)
			compiled, delta, _ := compile.Full(view)
			s := served{view, compiled, byKey(delta)}
			next := func(cmd *musterv1.CommitCommand) {
				cmd.Group = "g"
				st.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: cmd}})
				changes, _ := st.group().Changes(st.group().Revision()-1, st.group().Revision())
				s.compiled, delta, _ = s.compiled.Next(st.group().View(), changes)
				maps.Copy(s.resources, byKey(delta))
				for _, key := range delta.Remove {
					delete(s.resources, key)
				}
			}
			expect := func(when string, admin, other uint32) {
				t.Helper()
				if a, o := s.status(t, request{host: "a.test", path: "/admin/x", method: "GET"}), s.status(t, request{host: "a.test", path: "/x", method: "GET"}); a != admin || o != other {
					t.Errorf("%s: statuses %d and %d, want %d and %d\n%s", when, a, o, admin, other, s.report())
				}
			}
			next(&musterv1.CommitCommand{Secrets: map[string]string{ref: secret}})
			if !s.holds(secret) {
				t.Fatalf("the secret is not served\n%s", s.report())
			}
			next(&musterv1.CommitCommand{DeletedSecrets: []string{ref}})
			expect("deleted", c.admin, c.other)
			if s.holds(secret) || s.holds(ref) || s.compiled.Report(1).GetWithheld() != "" || !strings.Contains(s.report(), c.report) {
				t.Errorf("data planes get the secret: %v, the reference: %v\n%s", s.holds(secret), s.holds(ref), s.report())
			}
			next(&musterv1.CommitCommand{Secrets: map[string]string{ref: secret}})
			expect("restored", 200, 200)
			if !s.holds(secret) || s.report() != "" {
				t.Errorf("after it was restored:\n%s", s.report())
			}
		})
	}
}
