package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sync/errgroup"
)

// shapes measures requests and groups that differ from the usual ones in one way, against those.
func (r *runner) shapes(ctx context.Context) error {
	node, err := startNode()
	if err != nil {
		return err
	}
	defer node.Close()
	common := fmt.Sprintf(`upstreams: [{id: u, nodes: {"%s": 1}}]
consumers: [{username: u, plugins: {key-auth: {key: k}, jwt-auth: {key: j, secret: %s}}}]
routes:
- {id: open, host: %s, uri: /s0/x, upstream_id: u}
`, node.Addr(), tokenSecret, gatewayHost)
	return errors.Join(
		r.lastRoute(ctx, common, "of a wildcard host", "host: '*.example.com', "),
		r.lastRoute(ctx, common, "without a host", ""),
		r.repeatedToken(ctx, common),
		r.handWritten(ctx, node),
		r.unusedClusters(ctx, node),
	)
}

func getRequest(path, header string) string {
	return "GET " + path + " HTTP/1.1\r\nHost: " + gatewayHost + "\r\n" + header + "\r\n\r\n"
}

// shapeBurst is how many requests each connection sends for one measurement.
const shapeBurst = 25

// pairedRatio returns the median of measure(0) / measure(1), over many short pairs: the speed of a shared machine changes
// by more than these ratios within a second.
func (r *runner) pairedRatio(measure func(i int) (float64, error)) (float64, error) {
	const pairsPerSample = 8
	var ratios []float64
	for range (r.samples + 1) * pairsPerSample {
		got, err1 := measure(0)
		baseline, err2 := measure(1)
		if err := errors.Join(err1, err2); err != nil {
			return 0, err
		}
		ratios = append(ratios, got/baseline)
	}
	return median(ratios[pairsPerSample:]), nil // the first sample warms up
}

// compareRequests records the CPU of a data plane for a request against a baseline. An agent's is left out: it sees no request.
func (r *runner) compareRequests(p dataPlane, what, request, baseline string, target float64) error {
	ratio, err := r.pairedRatio(func(i int) (float64, error) {
		before, early := cpuOf(p.cmd.Process.Pid)
		var all errgroup.Group
		for _, c := range p.conns {
			all.Go(func() error { return c.repeat([]string{request, baseline}[i], shapeBurst) })
		}
		failed := all.Wait()
		after, late := cpuOf(p.cmd.Process.Pid)
		return after - before, errors.Join(early, failed, late)
	})
	if err != nil {
		return fmt.Errorf("%s, %s: %w", p.name, what, err)
	}
	r.shapeRow(what, p.isEnvoy(), ratio, target)
	return nil
}

func (p dataPlane) isEnvoy() bool { return len(p.pids) > 1 }

func (r *runner) shapeRow(what string, envoy bool, ratio, target float64) {
	column := "Embedded gateway"
	if envoy {
		column = "Envoy"
	}
	r.report.text("shapes", what, column, fmt.Sprintf("%.2f", ratio))
	r.report.gate("shapes", column+": "+what, ratio, target)
}

func (r *runner) lastRoute(ctx context.Context, common, kind, host string) error {
	routes := r.size(1000, 200)
	var config strings.Builder
	config.WriteString(common)
	for i := range routes {
		fmt.Fprintf(&config, "- {id: r%d, %suri: /api/s%03[1]d/*, methods: [GET, POST], upstream_id: u, plugins: {key-auth: {}}}\n", i, host)
	}
	request := func(i int) string { return getRequest(fmt.Sprintf("/api/s%03d/x", i), "Apikey: k") }
	return r.onDataPlanes(ctx, config.String(), func(p dataPlane) error {
		return r.compareRequests(p, fmt.Sprintf("CPU for the last of %d routes %s / the first", routes, kind), request(routes-1), request(0), 1.5)
	})
}

const tokenSecret = "a-secret-of-32-bytes-0123456789ab"

func (r *runner) repeatedToken(ctx context.Context, common string) error {
	claims := `{"key":"j","exp":4000000000`
	for i := range 12 {
		claims += fmt.Sprintf(`,"claim%d":"a value of the usual length"`, i)
	}
	encoded := base64.RawURLEncoding.EncodeToString
	token := encoded([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + encoded([]byte(claims+"}"))
	mac := hmac.New(sha256.New, []byte(tokenSecret))
	mac.Write([]byte(token))
	token += "." + encoded(mac.Sum(nil))
	config := common + "- {id: k, uri: /k, upstream_id: u, plugins: {key-auth: {}}}\n- {id: j, uri: /j, upstream_id: u, plugins: {jwt-auth: {}}}\n"
	return r.onDataPlanes(ctx, config, func(p dataPlane) error {
		if !p.isEnvoy() {
			return nil
		}
		return r.compareRequests(p, "CPU for a repeated JWT / an API key", getRequest("/j", "Authorization: Bearer "+token), getRequest("/k", "Apikey: k"), 1.7)
	})
}
