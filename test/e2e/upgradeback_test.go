//go:build e2e

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/testcert"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/test/e2e/control"
)

// newRecord is a kind of record that servers below a level cannot write.
type newRecord struct {
	name  string
	level level.Level
	// need is how backups name the record. It is empty if the record needs no more than its group's level.
	need string
	// create stores the record, usually in the group default, which has the newest level. undo is the step of
	// docs/reference/compatibility.md#downgrading, and nil if lowering the group's level is enough.
	create, undo func(c *backCluster)
}

// newRecords has a row for each kind of record, and for each way in which an object can need a level.
func newRecords() []newRecord {
	return []newRecord{
		{"skipped revisions", level.Fifth, "", func(c *backCluster) {
			c.run("backup", "restore", c.save(muster), "--yes")
			c.apply("consumers: [{username: restored}]")
		}, nil},
		{"a deleted group", level.Newest, "", func(c *backCluster) {
			c.run("group", "create", "gone", "--level", level.Newest.String())
			c.apply("settings: {charset: iso-8859-1}", "-g", "gone")
			c.run("group", "delete", "gone", "--force", "--yes")
		}, nil},
		{"the cluster's ID", level.Sixth, "", func(c *backCluster) {
			c.run("group", "create", "raised", "--level", "4")
			c.run("group", "update", "raised", "--level", "6")
			if id := c.read(c.save(muster)).ClusterID(); id != "" {
				c.t.Errorf("a backup has the cluster's ID %s", id)
			}
		}, func(c *backCluster) { c.run("group", "update", "raised", "--level", "4") }},
		{"a rollback that kept a certificate", level.Sixth, "", (*backCluster).rollBackPastAnExpiry, nil},
		{"a template", level.Sixth, "being a template",
			func(c *backCluster) {
				c.run("group", "create", "new-tenants", "--label", "env=tenant", "--template", "platform")
				c.apply("consumers: [{username: probe}]", "-g", "new-tenants", "--owner", "platform")
				c.run("group", "create", "tenant", "--label", "env=tenant")
			},
			func(c *backCluster) {
				c.run("group", "delete", "new-tenants", "--force", "--yes")
				c.run("group", "delete", "tenant", "--force", "--yes")
			}},
		{"a revert", level.Sixth, "", func(c *backCluster) {
			c.apply(c.route("reverted", ""))
			g, _ := c.read(c.save(muster)).Group("default")
			c.run("revert", fmt.Sprint("r", g.Revision()), "--yes")
		}, nil},
		{"an owned object", level.Sixth, "labels.muster/owner",
			func(c *backCluster) { c.apply(c.route("owned", ""), "--owner", "platform") },
			func(c *backCluster) {
				c.run("delete", "route/owned", "--owner", "platform", "--rollout", "none", "--yes")
			}},
		{"owned metadata", level.Sixth, "labels",
			func(c *backCluster) {
				c.apply("plugin_metadata: {http-logger: {log_format: {host: $host}}}", "--owner", "platform")
			},
			func(c *backCluster) {
				c.run("delete", "plugin_metadata/http-logger", "--owner", "platform", "--rollout", "none", "--yes")
			}},
		{"a key with an owner", level.Sixth, "an API key with --owner",
			func(c *backCluster) {
				c.run("api-key", "create", "team", "--role", "editor", "-g", "default", "--owner", "team")
			},
			func(c *backCluster) { c.run("api-key", "revoke", "team") }},
		{"a webhook", level.Fifth, "--notify-url",
			func(c *backCluster) { c.run("group", "update", "default", "--notify-url", "http://"+c.backend) },
			func(c *backCluster) { c.run("group", "update", "default", "--notify-url", "") }},
		{"a plan with an early opt-out", level.Sixth, "deadline=off below level 5",
			func(c *backCluster) {
				c.run("group", "create", "early", "--level", "4", "--rollout", "100%:approve;deadline=off")
			},
			func(c *backCluster) { c.run("group", "update", "early", "--rollout", "100%:approve") }},
		{"a stored form", level.Fifth, "", func(c *backCluster) {
			url := "http://" + c.dev.AdminAddr() + "/groups/default/apisix/admin/routes/form"
			c.check(c.send(http.MethodPut, url, fmt.Sprintf(`{"uri": "/form", "upstream": {"nodes": {%q: 1}}}`, c.backend)))
		}, nil},
		{"an opt-out", level.Fifth, "client.allow_plain_http",
			func(c *backCluster) { c.apply(c.clientSSL("allow_plain_http: true")) },
			func(c *backCluster) { c.apply(c.clientSSL("")) }},
		{"a setting", level.Fifth, "charset",
			func(c *backCluster) { c.apply("settings: {charset: iso-8859-1}") },
			func(c *backCluster) { c.apply("settings: {}") }},
		{"a wide value", level.Fifth, "priority",
			func(c *backCluster) { c.apply(c.route("wide", "priority: 5000000000")) },
			func(c *backCluster) { c.apply(c.route("wide", "priority: 5")) }},
		{"a plugin's field in a deleted object", level.Fifth, "plugins.fault-injection.abort.headers",
			func(c *backCluster) {
				c.apply(c.route("abort", "plugins: {fault-injection: {abort: {http_status: 418, headers: {x-a: b}}}}"))
			},
			func(c *backCluster) { c.run("delete", "route/abort", "--yes") }},
		{"the records of an issuer", level.Sixth, "records of ACME issuers, which `muster acme forget` deletes",
			func(c *backCluster) {
				c.apply("ssls: [{id: dropped, snis: [dropped.test], acme: ca}]")
				c.awaitRecord("dropped.test")
				c.run("delete", "ssl/dropped", "--yes")
			},
			func(c *backCluster) { c.run("acme", "forget", "ca", "--yes") }},
		{"an ssl with acme", level.Sixth, "acme",
			func(c *backCluster) {
				c.apply("ssls: [{id: claimed, snis: [a.claimed.test, b.claimed.test], acme: ca}]")
				c.awaitRecord("b.claimed.test")
			},
			func(c *backCluster) { c.apply(c.run("acme", "export"), "--rollout", "none") }},
		{"a custom plugin", level.Sixth, "the kind custom_plugin",
			func(c *backCluster) {
				c.apply("custom_plugins: [{name: own, source: 'return {priority = 1, access = function() end}'}]\n" + c.route("coded", "plugins: {own: {}}"))
			},
			func(c *backCluster) {
				c.run("delete", "route/coded", "custom_plugin/own", "--rollout", "none", "--yes")
			}},
		{"an inline function", level.Sixth, "plugins.serverless-pre-function",
			func(c *backCluster) {
				c.apply(c.route("inline", "plugins: {serverless-pre-function: {functions: ['return function() end']}}"))
			},
			func(c *backCluster) { c.apply(c.route("inline", ""), "--rollout", "none") }},
		{"a quota without code", level.Sixth, "--deny-code",
			func(c *backCluster) { c.run("group", "quota", "default", "--deny-code") },
			func(c *backCluster) { c.run("group", "quota", "default", "--deny-code=false") }},
		{"a default plan with a deadline", level.Fifth, "--rollout",
			func(c *backCluster) { c.run("group", "update", "default", "--rollout", "100%:approve;deadline=1h") },
			func(c *backCluster) { c.run("group", "update", "default", "--rollout", "") }},
		{"a rollout that replaced another", level.Fifth, "a running rollout",
			func(c *backCluster) {
				for _, desc := range []string{"first", "second"} {
					c.apply(c.route("kept", "desc: "+desc), "--rollout", "100%:approve;deadline=1h")
				}
			},
			func(c *backCluster) { c.run("rollout", "abort") }},
		{"a rollout that passes idle steps", level.IdlePasses.Level(), "a running rollout with --pass-idle",
			func(c *backCluster) {
				c.apply(c.route("kept", "desc: third"), "--rollout", "100%:approve", "--pass-idle")
			},
			func(c *backCluster) {
				c.apply(c.route("kept", "desc: second"), "--rollout", "100%:approve;deadline=1h")
			}},
	}
}

// TestUpgrade_TheWayBack takes a cluster with every kind of record to an older release, by the manual's steps.
func TestUpgrade_TheWayBack(t *testing.T) {
	t.Parallel()
	for to := level.Fourth; to <= level.LastReleased; to++ {
		t.Run(to.Release().Number, func(t *testing.T) { takeBack(t, released(t, strings.ToUpper(to.Release().Commit)), to) })
	}
}

func takeBack(t *testing.T, old string, to level.Level) {
	c, release := startBackServer(t), to.Release().Number
	c.apply(c.route("kept", "desc: stable"))
	records := newRecords()
	for _, r := range records {
		t.Log("creating", r.name)
		r.create(c)
	}
	needs := slices.Collect(c.read(c.save(muster)).Needs(level.First))
	for _, r := range records {
		if r.need != "" && !slices.ContainsFunc(needs, func(n state.Need) bool { return n.What == r.need }) {
			t.Errorf("a backup does not name %s as %q: %v", r.name, r.need, needs)
		}
	}
	command(t, c.dev, muster, "group default: level "+level.Newest.String(), "", "backup", "save", "-", "--for-release", release)

	for _, r := range slices.Backward(records) {
		if r.level > to && r.undo != nil {
			t.Log("undoing", r.name)
			r.undo(c)
		}
	}
	if g, _ := c.read(c.save(muster)).Group("default"); g.Rollout() != nil { // the level cannot change during a rollout
		c.run("rollout", "abort")
	}
	c.run("group", "update", "default", "--level", to.String())

	want := c.run("dump", "--reveal-secrets")
	restored := startBackCluster(t, old)
	restored.run("snapshot", "restore", c.save(muster, "--for-release", release), "--yes")
	if got := restored.runWith(muster, "", "dump", "--reveal-secrets"); objectsOf(got) != objectsOf(want) {
		t.Errorf("release %s has\n%s\nwant\n%s", release, got, want)
	}
	restored.checkServes("/kept", "/form", "/wide")
	restored.run("history")
	restored.apply(restored.route("later", ""), "--rollout", "none")
	restored.checkServes("/later")
	if g, _ := c.read(c.save(muster)).Group("default"); g.Oldest() != 1 {
		t.Errorf("the history of an ordinary backup begins at r%d", g.Oldest())
	}
}

// A group has no revision left if its last one removed what the release cannot read.
func TestUpgrade_TheWayBackWithoutAnyHistory(t *testing.T) {
	old, c := released(t, "6B2267E"), startBackCluster(t, muster)
	c.run("group", "update", "default", "--level", "4")
	c.apply(c.route("kept", "") + c.clientSSL("allow_plain_http: true"))
	c.apply(c.clientSSL(""))

	restored := startBackCluster(t, old)
	restored.run("snapshot", "restore", c.save(muster, "--for-release", "0.4"), "--yes")
	restored.checkServes("/kept")
	restored.run("history")
	restored.apply(restored.route("later", ""))
	restored.checkServes("/kept", "/later")
}

// Servers of 0.5 know nothing of --for-release.
func TestUpgrade_TheWayBackFromOlderServers(t *testing.T) {
	old, c := released(t, "6B2267E"), startBackCluster(t, releasedBinary(t, "1BC0432"))
	c.apply(c.route("kept", "priority: 5000000000"))
	command(t, c.dev, muster, "group default: level 5", "", "backup", "save", "-", "--for-release", "0.4")
	c.apply(c.route("kept", ""))
	c.run("group", "update", "default", "--level", "4")

	restored := startBackCluster(t, old)
	restored.run("snapshot", "restore", c.save(muster, "--for-release", "0.4"), "--yes")
	restored.checkServes("/kept")
}

// objectsOf returns a dump without its comments, which name the epoch.
func objectsOf(dump string) string {
	return strings.Join(slices.DeleteFunc(strings.Split(dump, "\n"), func(line string) bool { return strings.HasPrefix(line, "#") }), "\n")
}

// backCluster is `muster dev` of some release, with one gateway. Its methods end the test on an error.
type backCluster struct {
	t   *testing.T
	dev *control.Dev
	// backend is the address of the routes' upstream.
	backend string
}

func startBackCluster(t *testing.T, binary string) *backCluster {
	t.Helper()
	c := &backCluster{t: t, backend: startBackend(t, "a").Addr()}
	var err error
	c.dev, err = control.StartDev(t.Context(), control.DevConfig{Binary: binary, DataDir: t.TempDir(), Gateways: 1})
	c.check(err)
	t.Cleanup(c.dev.Close)
	return c
}

// startBackServer runs `muster server` instead, because `muster dev` has no secrets file. Its issuer ca gets no certificate.
func startBackServer(t *testing.T) *backCluster {
	t.Helper()
	c, dir := &backCluster{t: t, backend: startBackend(t, "a").Addr()}, t.TempDir()
	secrets := filepath.Join(dir, "secrets.yaml")
	c.check(os.WriteFile(secrets, fmt.Appendf(nil, `managers: [{name: acme/ca, groups: [default], acme: {url: "https://%s", accept_terms: true, names: ["*.test"]}}]`, c.backend), 0o600))
	cluster, err := control.StartClusterWith(t.Context(), muster, dir, 1, "--secrets-file", secrets, "--rollout-webhook-hosts", "http://"+c.backend)
	c.check(err)
	t.Cleanup(cluster.Close)
	c.dev = &control.Dev{API: cluster.API, Config: control.DevConfig{Binary: muster}}
	c.run("group", "create", "default")
	(&site{Dev: c.dev}).startGateway(t, "default")
	return c
}

func (c *backCluster) awaitRecord(name string) {
	c.t.Helper()
	testwait.Until(c.t, "the record of "+name, func() bool { return c.read(c.save(muster)).ACMERecord("ca", name) != nil })
}

func (c *backCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *backCluster) runWith(binary, stdin string, args ...string) string {
	c.t.Helper()
	api := *c.dev.API
	api.Binary = binary
	out, err := api.CLI(c.t.Context(), stdin, args...)
	c.check(err)
	return out
}

func (c *backCluster) run(args ...string) string {
	c.t.Helper()
	return c.runWith(c.dev.Config.Binary, "", args...)
}

func (c *backCluster) apply(file string, flags ...string) {
	c.t.Helper()
	c.runWith(c.dev.Config.Binary, file, append([]string{"apply", "-f", "-"}, flags...)...)
}

// save returns the path of a backup that a program's command line has saved.
func (c *backCluster) save(binary string, flags ...string) string {
	c.t.Helper()
	path := filepath.Join(c.t.TempDir(), "backup")
	c.runWith(binary, "", append([]string{"snapshot", "save", path}, flags...)...)
	return path
}

func (c *backCluster) read(path string) *state.State {
	c.t.Helper()
	file, err := os.Open(path)
	c.check(err)
	defer file.Close()
	st, err := raftstore.ReadSnapshot(file)
	c.check(err)
	return st
}

// route returns a file with a route for /ID.
func (c *backCluster) route(id, fields string) string {
	return fmt.Sprintf("routes: [{id: %s, uri: /%[1]s, upstream: {nodes: {%q: 1}}, %s}]\n", id, c.backend, fields)
}

// clientSSL returns a file with an ssl that requires client certificates.
func (c *backCluster) clientSSL(clientFields string) string {
	leaf, err := authority.Leaf("client.test")
	c.check(err)
	return fmt.Sprintf("ssls: [{id: client, snis: [client.test], cert: %q, key: %q, client: {ca: %[1]q, %[3]s}}]\n", leaf.CertPEM, leaf.KeyPEM, clientFields)
}

// rollBackPastAnExpiry rolls back to a revision whose certificate has been renewed and has expired.
func (c *backCluster) rollBackPastAnExpiry() {
	ssl := func(p testcert.Pair) string {
		return "ssls: [{id: renewed, snis: [renewed.test], " + p.Fields("") + "}]\n"
	}
	const life = 5 * time.Second
	expired := time.Now().Add(life + time.Second)
	c.apply(ssl(testcert.New(c.t, life, "", "renewed.test")))
	g, _ := c.read(c.save(muster)).Group("default")
	renewed := testcert.New(c.t, time.Hour, "", "renewed.test")
	c.apply(ssl(renewed) + c.route("undone", ""))
	testwait.Until(c.t, "the first certificate has expired", func() bool { return time.Now().After(expired) })
	c.run("rollback", "--to", fmt.Sprint("r", g.Revision()), "--yes")
	if dump := c.run("dump"); strings.Contains(dump, "undone") || !strings.Contains(dump, strings.Split(renewed.Cert, "\n")[1]) {
		c.t.Errorf("after the rollback:\n%s", dump)
	}
}

func (c *backCluster) checkServes(paths ...string) {
	c.t.Helper()
	for _, path := range paths {
		c.check(eventually(c.t.Context(), stepTimeout, func() error { return c.send(http.MethodGet, "http://"+c.dev.HTTPAddr()+path, "") }))
	}
}

// send fails unless the response has a status of 2xx.
func (c *backCluster) send(method, url, body string) error {
	req, err := http.NewRequestWithContext(c.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("X-Api-Key", c.dev.Key)
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if answer, _ := io.ReadAll(resp.Body); resp.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: status %d: %s", method, url, resp.StatusCode, answer)
	}
	return nil
}
