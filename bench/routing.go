package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/musterhq/muster/server/xds"
)

// gateway is an Envoy of a group of some services on one host. Every request is
// answered by Envoy itself, with 403: what it costs is routing.
type gateway struct {
	*envoy
	services int
	conn     net.Conn
	in       *bufio.Reader
}

// startGateway runs an Envoy for a group of so many services, and returns when it serves them.
func startGateway(ctx context.Context, binary, dir string, g *group, services int, observer xds.Observer) (*gateway, error) {
	gw := &gateway{services: services}
	var err error
	if gw.envoy, err = startEnvoy(ctx, binary, dir, fmt.Sprint("bench-", services), g, observer); err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(5 * time.Minute); ; {
		if err = gw.answers(services - 1); err == nil {
			return gw, nil
		}
		if time.Now().After(deadline) {
			return nil, errors.Join(fmt.Errorf("Envoy does not serve %d services: %w", services, err), gw.stop())
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// answers sends one request to a service, over the connection that is kept.
func (g *gateway) answers(service int) error {
	if g.conn == nil {
		conn, err := net.Dial("tcp", g.addr)
		if err != nil {
			return err
		}
		g.conn, g.in = conn, bufio.NewReader(conn)
	}
	_, err := fmt.Fprintf(g.conn, "GET /%s/x HTTP/1.1\r\nHost: %s\r\n\r\n", serviceID(service), gatewayHost)
	var resp *http.Response
	if err == nil {
		resp, err = http.ReadResponse(g.in, nil)
	}
	if err == nil {
		_, err = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
		if err == nil && resp.StatusCode != http.StatusForbidden {
			err = fmt.Errorf("service %d answered %s, want 403", service, resp.Status)
		}
	}
	if err != nil {
		_ = g.conn.Close()
		g.conn = nil
	}
	return err
}

// sample sends n requests to random services and returns Envoy's CPU time of one.
func (g *gateway) sample(n int) (float64, error) {
	before, err := cpuOf(g.cmd.Process.Pid)
	if err != nil {
		return 0, err
	}
	for range n {
		if err := g.answers(rand.IntN(g.services)); err != nil {
			return 0, err
		}
	}
	after, err := cpuOf(g.cmd.Process.Pid)
	return (after - before) / float64(n), err
}

func (g *gateway) stop() error {
	if g.conn != nil {
		_ = g.conn.Close()
	}
	return g.envoy.stop()
}

// routing is B16: what a request costs Envoy must not grow with the services of a host.
func (r *runner) routing(ctx context.Context) error {
	if r.envoy == "" {
		fmt.Fprintln(os.Stderr, "B16 is left out: -envoy names no Envoy")
		return nil
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var gateways []*gateway
	for _, services := range []int{10, r.size(10000, 1000)} {
		g, err := deniedGroup(services)
		if err != nil {
			return err
		}
		gw, err := startGateway(ctx, r.envoy, dir, g, services, nil)
		if err != nil {
			return err
		}
		defer gw.stop()
		gateways = append(gateways, gw)
	}
	few, many := gateways[0], gateways[1]
	requests := r.size(10000, 3000)
	cpu := map[*gateway][]float64{}
	for s := range r.samples + 1 {
		for _, g := range gateways {
			got, err := g.sample(requests)
			if err != nil {
				return err
			}
			if s >= 1 {
				cpu[g] = append(cpu[g], got*1e6)
			}
		}
	}
	r.report.ratio("B16", fmt.Sprintf("Envoy CPU per request, %d services on one host", many.services), "Large group / group of 10 services", cpu[many], cpu[few])
	r.report.gate("B16", "large group / small group", median(cpu[many])/median(cpu[few]), 1.5)
	return nil
}

// groupMemory states what a group costs a server's memory.
func (r *runner) groupMemory(ctx context.Context) error {
	services, revisions := r.size(10000, 1000), 20
	p, err := spawn(ctx, "memory", "-resources", strconv.Itoa(services), "-revisions", strconv.Itoa(revisions))
	if err != nil {
		return err
	}
	defer p.stop()
	got, err := p.call(request{Do: "measure"})
	if err != nil {
		return err
	}
	r.report.row("memory", fmt.Sprintf("RSS of a group with %d services and routes and %d revisions", services, revisions), "MB", []float64{float64(got.RSS) / (1 << 20)}, nil, nil)
	for _, h := range got.Heap {
		fmt.Fprintf(os.Stderr, "  heap of %s: %s MB\n", h.Package, number(float64(h.Bytes)/(1<<20)))
	}
	return nil
}
