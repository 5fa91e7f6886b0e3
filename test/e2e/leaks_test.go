package e2e

import (
	"archive/zip"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/testmode"
	builtin "github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/test/e2e/control"
)

var leakBinary = flag.String("leaks.binary", "", "the muster that TestSecrets_NoneLeaves runs, instead of this source's")

// The owners of secrets that belong to no plugin, and the peers of none.
const (
	ofCaller  = "caller"
	ofToken   = "caller with a JWT"
	toNode    = "node"
	toMirror  = "mirror"
	toWebhook = "webhook"
)

// intendedAt returns why a secret may appear in a place, "" if it must not.
func intendedAt(secret plantedSecret, place string) string {
	switch {
	case secret.owner == place:
		return "a service gets the secrets that are configured for it"
	case secret.owner == "proxy-rewrite" && place == toNode:
		return "proxy-rewrite writes the request for the node"
	case secret.owner == "redirect" && strings.HasPrefix(place, "response"):
		return "redirect writes the response"
	case secret.owner == ofCaller && slices.Contains([]string{"forward-auth", "auth-request", "opa"}, place):
		return "an authorization service decides by the caller's credential"
	case secret.owner == ofToken && (place == toNode || place == toMirror):
		return "jwt-auth forwards the token, because applications read its claims"
	}
	return ""
}

// TestSecrets_NoneLeaves plants a value of its own in every secret field and every kind of credential, and searches for them
// in all that leaves muster. Plugins have their default settings.
func TestSecrets_NoneLeaves(t *testing.T) {
	testmode.SkipIfShort(t)
	testmode.NeedLinux(t, "an agent that runs Envoy")
	t.Parallel()
	s := &leakSite{t: t, dir: t.TempDir(), binary: *leakBinary, secrets: map[string]plantedSecret{}, peers: map[string]*leakPeer{}, texts: map[string]string{}}
	if s.binary == "" {
		var err error
		s.binary, err = control.Build(t.Context(), t.TempDir())
		s.check(err)
	}
	config, requests := s.leakConfig()
	s.startServer()
	s.apply(config)
	planes := s.startPlanes()
	var paths []string
	for _, p := range planes {
		paths = append(paths, s.send(p, requests)...)
	}
	s.awaitEntries(paths, planes)

	// A change of secrets, in a rollout, gives diffs and the webhook something to say.
	config["upstreams"].([]any)[0].(jsonObject)["checks"].(jsonObject)["active"].(jsonObject)["http_path"] = "/new?key=" + s.plant(toNode, "a changed key")
	s.apply(config, "--rollout", "50%:approve,100%")
	s.awaitAt(toWebhook, "rollout.started")
	s.readAsViewer(planes)
	s.readBundle()
	for _, p := range planes {
		s.texts["metrics of "+p.name] = s.get(p.ops+"/metrics", "")
		s.check(p.process.Stop())
		log, err := os.ReadFile(p.log)
		s.check(err)
		s.texts["log of "+p.name] = string(log)
		if !strings.Contains(string(log), paths[0][:strings.LastIndex(paths[0], "/")]) {
			t.Errorf("the log of %s lacks the access log:\n%s", p.name, log[max(0, len(log)-3000):])
		}
	}
	s.texts["log of the server"] = s.cluster.Members[0].Output()
	for name, p := range s.peers {
		s.texts[name] = p.String()
	}

	for _, what := range slices.Sorted(maps.Keys(s.secrets)) {
		var places []string
		for place, text := range s.texts {
			if strings.Contains(text, s.secrets[what].value) && intendedAt(s.secrets[what], place) == "" {
				places = append(places, place)
			}
		}
		slices.Sort(places)
		if len(places) > 0 {
			t.Errorf("%s is in: %s", what, strings.Join(places, "; "))
		}
	}
	t.Logf("searched for %d secrets in %d places", len(s.secrets), len(s.texts))
}

// leakSite is a server with data planes, as processes, and the peers that they call.
type leakSite struct {
	t           *testing.T
	dir, binary string
	cluster     *control.Cluster
	// secrets go by what they are, and peers by their plugins.
	secrets map[string]plantedSecret
	peers   map[string]*leakPeer
	// texts are what has left muster, by place.
	texts map[string]string
}

// plantedSecret is a value, and the plugin or peer that it is for.
type plantedSecret struct{ owner, value string }

func (s *leakSite) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// plant returns the value of a secret, which is new at the first call.
func (s *leakSite) plant(owner, what string) string {
	if known, found := s.secrets[what]; found {
		return known.value
	}
	return s.plantValue(owner, what, fmt.Sprintf("planted%03dplantedplantedplantedplanted", len(s.secrets)))
}

func (s *leakSite) plantValue(owner, what, value string) string {
	s.secrets[what] = plantedSecret{owner, value}
	return value
}

const leakGroup = "shop"

// run runs a command that must succeed, and keeps what it prints.
func (s *leakSite) run(api *control.API, stdin string, args ...string) string {
	s.t.Helper()
	stdout, stderr, err := api.CLIOutputs(s.t.Context(), stdin, args...)
	s.check(err)
	s.texts["output of "+strings.Join(args[:min(2, len(args))], " ")] += stdout + stderr
	return stdout
}

func (s *leakSite) startServer() {
	hook := "http://" + loopback(s.peer(toWebhook, "").port)
	var err error
	s.cluster, err = control.StartClusterWith(s.t.Context(), s.binary, s.dir, 1, "--rollout-webhook-hosts", hook)
	s.check(err)
	s.t.Cleanup(s.cluster.Close)
	s.plantValue("", "the first admin key", s.cluster.Key)
	secret := filepath.Join(s.dir, "webhook.secret")
	s.check(os.WriteFile(secret, []byte("whsec_"+s.plantValue("", "the webhook's secret", strings.Repeat("cGxhbnQt", 5))), 0o600))
	s.run(s.cluster.API, "", "group", "create", leakGroup)
	s.run(s.cluster.API, "", "group", "update", leakGroup, "--notify-secret-file", secret,
		"--notify-url", hook+"/"+s.plant(toWebhook, "the webhook's path"))
}

func (s *leakSite) apply(config jsonObject, flags ...string) {
	file, err := json.Marshal(config)
	s.check(err)
	s.run(s.cluster.API, string(file), "diff", "-", "--group", leakGroup, "--exit-zero")
	s.run(s.cluster.API, string(file), append([]string{"apply", "-", "--group", leakGroup}, flags...)...)
}

// leakPlane is a gateway, or an agent with its Envoy.
type leakPlane struct {
	name, http, ops, log string
	process              *control.Process
}

func (s *leakSite) startPlanes() (planes []leakPlane) {
	start := func(name string, args ...string) {
		port := planePorts(s.t)
		p := leakPlane{name: name, http: "http://" + loopback(port[0]), ops: "http://" + loopback(port[2]), log: filepath.Join(s.dir, name+".log")}
		args = append(args, "--group", leakGroup, "--node-id", name, "--servers", s.cluster.XDSAddr(), "--drain-time", "1s", "--log-level", "debug",
			"--http-addr", loopback(port[0]), "--https-addr", loopback(port[1]), "--ops-addr", loopback(port[2]))
		var err error
		p.process, err = control.Start("sh", append([]string{"-c", `exec "$@" >"$0" 2>&1`, p.log, s.binary}, args...)...)
		s.check(err)
		s.t.Cleanup(p.process.Kill)
		planes = append(planes, p)
	}
	start("gateway", "gateway")
	for _, e := range envoys[:min(1, len(envoys))] {
		dir, err := os.MkdirTemp("", "agent") // the path of t.TempDir may be too long for a socket
		s.check(err)
		s.t.Cleanup(func() { _ = os.RemoveAll(dir) })
		start("envoy", "agent", "--envoy", e.Path, "--data-dir", dir, "--admin-port", "0", "--shutdown-delay", "0s")
	}
	s.run(s.cluster.API, "", "wait", "--group", leakGroup, "--min-data-planes", fmt.Sprint(len(planes)), "--timeout", "2m")
	return planes
}

// send sends the requests, each with a path of its own, and returns the paths.
func (s *leakSite) send(p leakPlane, requests []leakRequest) (paths []string) {
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	for i, r := range requests {
		path := fmt.Sprintf("/%s/%s-%03d", r.route, p.name, i)
		paths = append(paths, path)
		s.check(eventually(s.t.Context(), ackTimeout, func() error {
			req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, strings.TrimSuffix(p.http+path+"?"+r.query, "?"), nil)
			s.check(err)
			maps.Copy(req.Header, r.header)
			resp, err := transport.RoundTrip(req)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			var text strings.Builder
			if err := resp.Write(&text); err != nil {
				return err
			}
			if r.status != 0 && resp.StatusCode != r.status {
				return fmt.Errorf("%s: got %s, want %d", path, resp.Status, r.status)
			}
			s.texts["responses of "+p.name] += text.String()
			return nil
		}))
	}
	return paths
}

// awaitEntries waits until each peer has what it could leak in: a log store all requests, and the others those with named keys.
func (s *leakSite) awaitEntries(paths []string, planes []leakPlane) {
	named := slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return !strings.HasPrefix(path, "/named-key/") })
	var admitted []string
	for some := range slices.Chunk(named, len(named)/len(planes)) {
		admitted = append(admitted, some[:2]...)
	}
	s.awaitAt(toNode, admitted...)
	s.awaitAt(toMirror, admitted...)
	for _, p := range builtin.All() {
		switch {
		case !observesRequests(p) || s.peers[p.Name] == nil:
		case catalog.PluginNamed(p.Name).Phase == catalog.Log:
			s.awaitAt(p.Name, paths...)
		default:
			s.awaitAt(p.Name, admitted...)
		}
	}
}

func (s *leakSite) awaitAt(peer string, texts ...string) {
	s.t.Helper()
	s.check(eventually(s.t.Context(), time.Minute, func() error {
		got := s.peers[peer].String()
		if i := slices.IndexFunc(texts, func(text string) bool { return !strings.Contains(got, text) }); i >= 0 {
			return fmt.Errorf("%s has not got %s", peer, texts[i])
		}
		return nil
	}))
}

// get returns the body of a response that must have the status 200.
func (s *leakSite) get(url, key string) string {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, url, nil)
	s.check(err)
	req.Header.Set("X-Api-Key", key)
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	s.check(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	s.check(err)
	if resp.StatusCode != http.StatusOK {
		s.t.Fatalf("%s: %s\n%s", url, resp.Status, body)
	}
	return string(body)
}

func (s *leakSite) readAsViewer(planes []leakPlane) {
	key, err := s.cluster.CLI(s.t.Context(), "", "api-key", "create", "reader", "--role", "viewer", "--all-groups")
	s.check(err)
	key = s.plantValue("", "a viewer's key", strings.TrimSpace(key))
	viewer, end, err := control.Connect(control.API{Binary: s.binary, Key: key, Home: s.dir, AdminAddrs: s.cluster.AdminAddrs})
	s.check(err)
	defer end()
	commands := []string{"get", "history", "diff r1 r2 --exit-zero", "dp status", "upstream status", "rollout status"}
	for _, p := range planes {
		commands = append(commands, "dp show "+p.name)
	}
	for _, p := range builtin.All() {
		commands = append(commands, "trace http://shop.test/"+p.Name+"/1")
	}
	for _, command := range commands {
		s.read(viewer, command+" -o json --group "+leakGroup)
	}
	for _, command := range []string{"dump --group " + leakGroup, "group get " + leakGroup + " -o json", "doctor -o json", "cluster status -o json"} {
		s.read(viewer, command)
	}
	s.read(s.cluster.API, "audit -o json")
	server := "http://" + s.cluster.AdminAddr()
	s.texts["metrics of the server"] = s.get(server+"/metrics", key)
	for _, kind := range []string{"routes", "upstreams", "consumers", "global_rules", "ssls", "plugin_metadata"} {
		s.texts["APISIX's admin API"] += s.get(server+"/groups/"+leakGroup+"/apisix/admin/"+kind, key)
	}
}

// read keeps the output of a command, which may report its findings by the exit code.
func (s *leakSite) read(api *control.API, command string) {
	s.t.Helper()
	stdout, stderr, err := api.CLIOutputs(s.t.Context(), "", strings.Fields(command)...)
	if stdout == "" {
		s.t.Errorf("muster %s printed nothing: %v", command, err)
	}
	s.texts["output of "+strings.Fields(command)[0]] += stdout + stderr
}

func (s *leakSite) readBundle() {
	file := filepath.Join(s.dir, "bundle.zip")
	s.run(s.cluster.API, "", "debug", "bundle", file)
	bundle, err := zip.OpenReader(file)
	s.check(err)
	defer bundle.Close()
	for _, f := range bundle.File {
		text, err := fs.ReadFile(bundle, f.Name)
		s.check(err)
		s.texts["bundle's "+f.Name] = string(text)
	}
}
