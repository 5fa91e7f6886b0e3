package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/musterhq/muster/test/e2e/control"
)

// routeLab is a development server with one Envoy.
type routeLab struct {
	dev   *control.Dev
	envoy *proxy
	admin string // Envoy's address
}

// routes measures what kinds of requests cost Envoy, and what other routes add to a change of one.
func (r *runner) routes(ctx context.Context) error {
	return r.withRouteLab(ctx, func(lab routeLab) error {
		if err := r.requestKinds(lab); err != nil {
			return err
		}
		return r.neighbours(ctx, lab)
	})
}

// withRouteLab calls measure with a lab that lasts until it returns.
func (r *runner) withRouteLab(ctx context.Context, measure func(routeLab) error) error {
	if r.muster == "" || r.envoy == "" {
		return errors.New("it needs -muster and -envoy")
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, "%100s", "") }))
	defer node.Close()
	config := fmt.Sprintf(`upstreams: [{id: u, nodes: {"%s": 1}}]
routes:
- {id: open, host: %[2]s, uri: /s0/x, upstream_id: u}
- {id: key, host: %[2]s, uri: /key, upstream_id: u, plugins: {key-auth: {}}}
- {id: address, host: %[2]s, uri: /address, upstream_id: u, plugins: {ip-restriction: {blacklist: [127.0.0.0/8]}}}
`, node.Listener.Addr(), gatewayHost)
	admin, err := freePort()
	if err != nil {
		return err
	}
	lab := routeLab{admin: loopback(admin)}
	if lab.dev, err = control.StartDev(ctx, control.DevConfig{Binary: r.muster, DataDir: filepath.Join(dir, "dev")}); err != nil {
		return err
	}
	defer lab.dev.Close()
	if _, err := lab.dev.CLI(ctx, config, "apply", "-f", "-"); err != nil {
		return err
	}
	lab.envoy, err = startProxy(ctx, filepath.Join(dir, "envoy.out"), r.envoy, func(port int) ([]string, error) {
		text, err := lab.dev.CLI(ctx, "", "bootstrap", "envoy", "--node-id", "envoy", "--servers", lab.dev.XDSAddr(),
			"--http-addr", loopback(port), "--admin-port", strconv.Itoa(admin))
		if err != nil {
			return nil, err
		}
		return (&proxyRun{dir: dir}).envoyArguments("envoy.yaml", text)
	})
	if err != nil {
		return err
	}
	defer lab.envoy.stop()
	return measure(lab)
}

// alternate takes samples of n measurements in turn, after one round that warms up.
func (r *runner) alternate(n int, measure func(i, round int) (float64, error)) ([][]float64, error) {
	samples := make([][]float64, n)
	for round := range r.samples + 1 {
		for i := range samples {
			got, err := measure(i, round)
			if err != nil {
				return nil, err
			}
			if round > 0 {
				samples[i] = append(samples[i], got)
			}
		}
	}
	return samples, nil
}

// spent returns the CPU time in seconds that Envoy takes while f runs.
func (l routeLab) spent(f func() error) (float64, error) {
	before, early := cpuOf(l.envoy.cmd.Process.Pid)
	err := f()
	after, late := cpuOf(l.envoy.cmd.Process.Pid)
	return after - before, errors.Join(early, err, late)
}

// send sends a request n times, and checks the status of each response.
func (l routeLab) send(host, path string, status, n int) error {
	c := l.envoy.conns[0]
	for range n {
		if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", path, host); err != nil {
			return err
		}
		resp, err := http.ReadResponse(c.in, nil)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, resp.Body)
		if err = errors.Join(err, resp.Body.Close()); err != nil {
			return err
		}
		if resp.StatusCode != status {
			return fmt.Errorf("%s%s: status %d, want %d", host, path, resp.StatusCode, status)
		}
	}
	return nil
}

func (r *runner) requestKinds(lab routeLab) error {
	kinds := []struct {
		name, path string
		withPort   bool
		status     int
	}{
		{"Proxied", "/s0/x", false, http.StatusOK},
		{"Proxied, with the listener's port in Host", "/s0/x", true, http.StatusOK},
		{"401 of key-auth", "/key", false, http.StatusUnauthorized},
		{"403 of ip-restriction", "/address", false, http.StatusForbidden},
	}
	n := r.size(500, 200)
	cpu, err := r.alternate(len(kinds), func(i, _ int) (float64, error) {
		k, host := kinds[i], gatewayHost
		if k.withPort {
			host += strings.TrimPrefix(lab.envoy.conns[0].RemoteAddr().String(), "127.0.0.1")
		}
		got, err := lab.spent(func() error { return lab.send(host, k.path, k.status, n) })
		return got * 1e6 / float64(n), err
	})
	if err != nil {
		return err
	}
	for i, samples := range cpu {
		r.report.set("kinds", kinds[i].name, "muster", "µs", samples)
	}
	r.report.gate("kinds", "with a port / without", median(cpu[1])/median(cpu[0]), 1.25)
	r.report.gate("kinds", "403 / 401", median(cpu[3])/median(cpu[2]), 1.4)
	return nil
}

// applyServices applies services with one route each, and waits for the data planes. A # in plugins stands for
// the service's number.
func (l routeLab) applyServices(ctx context.Context, from, to int, plugins string) error {
	var b strings.Builder
	b.WriteString("services:\n")
	for i := from; i < to; i++ {
		fmt.Fprintf(&b, "- {name: n%d, hosts: [%s], upstream_id: u, routes: [{name: r, uris: [/n%[1]d/*], plugins: {%[3]s}}]}\n", i, gatewayHost, strings.ReplaceAll(plugins, "#", strconv.Itoa(i)))
	}
	_, err := l.dev.CLI(ctx, b.String(), "apply", "--wait", "--timeout", "5m", "-f", "-")
	return err
}

// changeRoute returns the CPU time in milliseconds that Envoy takes for a change of one route.
func (l routeLab) changeRoute(ctx context.Context, round int) (float64, error) {
	got, err := l.spent(func() error {
		return l.applyServices(ctx, 0, 1, fmt.Sprintf("proxy-rewrite: {uri: /%d}", round))
	})
	return got * 1e3, err
}

func (r *runner) neighbours(ctx context.Context, lab routeLab) error {
	const cors = `cors: {allow_origins: "https://n#.example.com", allow_headers: x-n#, max_age: #}, `
	few := r.size(1000, 200)
	medians := map[string]float64{}
	for _, row := range []struct {
		routes        int
		name, plugins string
		against       string // the row that the target refers to
		limit         float64
	}{
		{few, "key-auth", "key-auth: {}", "", 0},
		{few, "basic-auth", "basic-auth: {}", "key-auth", 1.7},
		{few, "jwt-auth", "jwt-auth: {}", "key-auth", 1.7},
		{few, "real-ip", "real-ip: {source: http_x_client, trusted_addresses: [0.0.0.0/0, '::/0']}", "key-auth", 1.7},
		{few, "proxy-rewrite", "proxy-rewrite: {method: POST}", "key-auth", 1.7},
		{few, "redirect", "redirect: {http_to_https: true}", "key-auth", 1.7},
		{5 * few, "no plugin", "", "", 0},
		{5 * few, "cors and a regex_uri that replaces a prefix", cors + `proxy-rewrite: {regex_uri: ["^/n#/(.*)", "/v#/$1"]}`, "no plugin", 2},
		{5 * few, "cors and a regex_uri that swaps segments", cors + `proxy-rewrite: {regex_uri: ["^/n#/([^/]+)/(.*)", "/$2/$1"]}`, "no plugin", 2},
	} {
		if err := lab.applyServices(ctx, 1, row.routes, row.plugins); err != nil {
			return err
		}
		cpu, err := r.alternate(1, func(_, round int) (float64, error) { return lab.changeRoute(ctx, round) })
		if err != nil {
			return err
		}
		r.report.set("neighbours", fmt.Sprintf("%d routes with %s", row.routes, row.name), "muster", "ms", cpu[0])
		medians[row.name] = median(cpu[0])
		if row.against != "" {
			r.report.gate("neighbours", row.name+" / "+row.against, medians[row.name]/medians[row.against], row.limit)
		}
	}
	return nil
}
