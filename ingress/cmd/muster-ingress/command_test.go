package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/profile"
)

func TestCommand_ReportsErrorsAsMusterDoes(t *testing.T) {
	home := t.TempDir()
	env := profile.Env{
		Getenv: func(key string) string { return map[string]string{"HOME": home}[key] },
		Path:   func(name string) string { return filepath.Join(home, name) },
	}
	noCluster := "--service envoy --kubeconfig " + filepath.Join(home, "missing")
	for _, c := range []struct {
		args, want string
		code       int
	}{
		{"--help", "--api-key-file", 0},
		{"", "Error: --service is missing\nTry: muster ingress --help\n", 2},
		{"--servce envoy", "Error: unknown flag: --servce\nTry: muster ingress --help\n", 2},
		{"--service envoy edge", `Error: unexpected argument "edge"`, 2},
		{"--service envoy --trusted-proxy-hops 2", "need --trusted-proxies", 2},
		{"--service envoy --context prod", "Error: context \"prod\" does not exist\nTry: muster context set prod", 3},
		{"--service envoy --addr http://192.0.2.1:7443", "Error: the API key would be sent to 192.0.2.1:7443 in plaintext", 2},
		{"--service envoy --api-key-file key", "Error: read the API key", 2},
		{"--service envoy --log-level loud", `Error: log level "loud"`, 2},
		{noCluster + " -g edge --request-timeout 5s", "Error: find the Kubernetes cluster", 2},
		{noCluster + " --log-format json", `"level":"ERROR","msg":"find the Kubernetes cluster`, 2},
	} {
		var out strings.Builder
		if code := command(t.Context(), strings.Fields(c.args), env, &out, &out); code != c.code || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: exit code %d and\n%s\nwant %d and %s", c.args, code, &out, c.code, c.want)
		}
	}
}
