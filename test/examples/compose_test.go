package examples

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/ports"
)

// engine does what `docker compose up` and `exec` do with compose.yaml, in this process and on loopback.
type engine struct {
	*lab
	file    compose
	volumes string
	mu      sync.Mutex
	running map[string]container
}

type container struct {
	env  map[string]string
	stop func()
}

var variable = regexp.MustCompile(`\$\{(\w+)-([^}]*)\}`)

// localized replaces the names, ports and volume of a container in some words.
func (e *engine) localized(service string, words ...string) []string {
	for i := range words {
		words[i] = "=" + words[i]
	}
	words = e.here(service, filepath.Join(e.volumes, service), words)
	for i := range words {
		words[i] = words[i][1:]
	}
	return words
}

// up starts a service, or restarts it if the caller's variables change its environment.
func (e *engine) up(name string, variables map[string]string) {
	env := map[string]string{"MUSTER_PROMOTE_AFTER": "200ms", "MUSTER_HEARTBEAT_TIMEOUT": "2s"}
	for key, value := range e.file.Services[name].Environment {
		env[key] = e.localized(name, variable.ReplaceAllStringFunc(value, func(reference string) string {
			m := variable.FindStringSubmatch(reference)
			if set, ok := variables[m[1]]; ok {
				return set
			}
			return m[2]
		}))[0]
	}
	if old, ok := e.running[name]; ok {
		if maps.Equal(old.env, env) {
			return
		}
		old.stop()
	}
	args := e.localized(name, slices.Clone(e.file.Services[name].Command)...)
	if name == "gateway" {
		args = append(args, "--http-addr=127.0.0.1:0", "--https-addr=", "--ops-addr=")
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(e.t.Context()))
	said, done := &output{}, make(chan int)
	go func() { done <- cli.Run(ctx, args, (&lab{vars: env}).env(said, said)) }()
	e.running[name] = container{env, func() {
		cancel()
		if code := <-done; code != 0 || strings.Contains(said.String(), "mst-") {
			e.t.Errorf("%s: exit code %d, or a key in its log:\n%s", name, code, said)
		}
	}}
}

// ServeHTTP runs the command line that the script docker has posted.
func (e *engine) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	e.mu.Lock()
	defer e.mu.Unlock()
	variables := map[string]string{}
	for line := range strings.Lines(r.FormValue("env")) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		variables[key] = value
	}
	switch args := strings.Fields(r.FormValue("args")); {
	case slices.Equal(args, []string{"compose", "up", "-d"}):
		for _, name := range slices.Sorted(maps.Keys(e.file.Services)) {
			e.up(name, variables)
		}
	case args[1] == "up":
		e.up(args[len(args)-1], variables)
	default: // compose exec -T SERVICE /muster ...
		var out, said output
		if cli.Run(r.Context(), e.localized(args[3], args[5:]...), (&lab{vars: e.running[args[3]].env}).env(&out, &said)) != 0 {
			http.Error(w, said.String(), http.StatusInternalServerError)
		}
		fmt.Fprint(w, &out)
	}
}

func TestCompose_CreatesAClusterWithJoinTokens(t *testing.T) {
	testmode.SkipIfShort(t)
	need(t, "curl")
	dir := t.TempDir()
	e := &engine{lab: &lab{t: t, tls: filepath.Join(dir, "tls"), ports: map[string]string{}}, volumes: t.TempDir(), running: map[string]container{}}
	var admin []string
	for _, name := range []string{"muster-1", "muster-2", "muster-3"} {
		for _, port := range []string{"7443", "7943", "7100"} {
			free, err := ports.Free()
			if err != nil {
				t.Fatal(err)
			}
			e.ports[name+":"+port] = fmt.Sprintf("127.0.0.1:%d", free)
		}
		admin = append(admin, "https://"+e.ports[name+":7443"])
	}
	docker := httptest.NewServer(e)
	stopAll := func() {
		for _, c := range e.running {
			c.stop()
		}
		clear(e.running)
	}
	t.Cleanup(func() { docker.Close(); stopAll() })
	client := "#!/bin/sh\nexec curl -sS --noproxy '*' --fail-with-body --data-urlencode \"args=$*\" --data-urlencode \"env=$(env)\" " + docker.URL + "\n"
	if err := errors.Join(
		yaml.Unmarshal([]byte(readText(t, filepath.Join(examples, "cluster", "compose.yaml"))), &e.file),
		os.WriteFile(filepath.Join(dir, "docker"), []byte(client), 0o700),
		os.WriteFile(filepath.Join(dir, "create.sh"), []byte(readText(t, filepath.Join(examples, "cluster", "create.sh"))), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	create := exec.CommandContext(t.Context(), "sh", filepath.Join(dir, "create.sh"))
	create.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH")}
	if out, err := create.CombinedOutput(); err != nil {
		t.Fatalf("create.sh: %v\n%s", err, out)
	}
	e.vars = map[string]string{"MUSTER_ADDR": strings.Join(admin, ","), "MUSTER_API_KEY": readText(t, filepath.Join(e.tls, "admin.key"))}
	healthy := func() (bool, error) {
		out, err := e.muster("doctor")
		return strings.Contains(out, "3 of 3 voters") && strings.Contains(out, "1 data plane connected") && !strings.Contains(out, "first API key"), errors.Join(err, errors.New(out))
	}
	e.eventually("three servers and a gateway", healthy)

	e.mu.Lock()
	stopAll()
	for name := range e.file.Services {
		e.up(name, nil)
	}
	e.mu.Unlock()
	e.eventually("the same after a start without tokens", healthy)
}
