package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/pki"
)

// hostsFile returns a file with the HTTPS hosts from one number up to another, which is excluded. port is free for a listener.
type hostsFile func(authority *pki.Authority, from, to, port int) (string, error)

// ingressHosts has the objects that the Kubernetes controller writes for Ingresses.
func ingressHosts(authority *pki.Authority, from, to, _ int) (string, error) {
	ssls, err := sslsOf(authority, from, to)
	return ssls + hostRoutes(from, to, "https") + "listeners: [{id: https, port: 9443, protocol: https}]\n", err
}

// listenerSetHosts has those for ListenerSets: one listener, which names the ssls of all hosts.
func listenerSetHosts(authority *pki.Authority, from, to, port int) (string, error) {
	ssls, err := sslsOf(authority, from, to)
	ids := make([]string, to)
	for i := range ids {
		ids[i] = fmt.Sprint("c", i)
	}
	listener := fmt.Sprintf("listeners: [{id: web, port: %d, protocol: https, ssl_ids: [%s]}]\n", port, strings.Join(ids, ", "))
	return strings.ReplaceAll(ssls, ", snis:", ", type: listener, snis:") + hostRoutes(from, to, "web") + listener, err
}

// verifiedHosts has ssls with a client CA, except for the first.
func verifiedHosts(authority *pki.Authority, from, to, _ int) (string, error) {
	ssls, err := sslsOf(authority, from, to)
	ssls = strings.ReplaceAll(ssls, ", snis:", fmt.Sprintf(", client: {ca: %q}, snis:", authority.CertPEM))
	if from == 0 {
		ssls = strings.Replace(ssls, fmt.Sprintf(", client: {ca: %q}", authority.CertPEM), "", 1)
	}
	return ssls + hostRoutes(from, to, ""), err
}

func hostRoutes(from, to int, listener string) string {
	file := &strings.Builder{}
	file.WriteString("routes:\n")
	for i := from; i < to; i++ {
		fmt.Fprintf(file, "- {id: r%d, host: %s, uri: /*, listener_ids: [%s], upstream: {nodes: {\"127.0.0.1:1\": 1}}}\n", i, certificateHost(i), listener)
	}
	return file.String()
}

// hostsGroup is a server with one group of HTTPS hosts, an Envoy and an embedded gateway.
type hostsGroup struct {
	file      hostsFile
	authority *pki.Authority
	dev       *control.Dev
	envoy     *measuredEnvoy
	gateway   *control.Gateway
	dir       string
	port      int
	hosts     int
}

// startHosts returns a group that must be stopped, also after an error.
func (r *runner) startHosts(ctx context.Context, file hostsFile, hosts int) (g *hostsGroup, err error) {
	g = &hostsGroup{file: file, hosts: hosts}
	if g.dir, err = os.MkdirTemp("", "muster-bench-"); err != nil {
		return g, err
	}
	if g.authority, err = pki.New("bench"); err != nil {
		return g, err
	}
	if g.port, err = freePort(); err != nil {
		return g, err
	}
	if g.dev, err = control.StartDev(ctx, control.DevConfig{Binary: r.muster, DataDir: filepath.Join(g.dir, "dev")}); err != nil {
		return g, err
	}
	text, err := file(g.authority, 0, hosts, g.port)
	if err != nil {
		return g, err
	}
	if _, err := g.dev.CLI(ctx, text, "apply", "-f", "-"); err != nil {
		return g, err
	}
	// Both data planes listen on the group's ports, so they need addresses of their own.
	if g.gateway, err = g.dev.StartGateway("default", "gateway", "--http-addr", "127.0.0.2:0", "--https-addr", "127.0.0.2:0"); err != nil {
		return g, err
	}
	if g.envoy, err = startMeasuredEnvoy(ctx, r.envoy, g.dir, g.dev); err != nil {
		return g, err
	}
	if strings.Contains(text, "type: listener") {
		g.envoy.https = loopback(g.port)
	}
	_, err = g.envoy.settle(ctx, g.authority, 0)
	return g, err
}

func (g *hostsGroup) stop() {
	if g.envoy != nil && g.envoy.Process != nil {
		g.envoy.Stop()
	}
	if g.gateway != nil {
		g.gateway.Kill()
	}
	if g.dev != nil {
		g.dev.Close()
	}
	_ = os.RemoveAll(g.dir)
}

// addHost returns the CPU time, in milliseconds, that one more host costs Envoy and the gateway.
func (g *hostsGroup) addHost(ctx context.Context) (envoy, gateway float64, err error) {
	text, err := g.file(g.authority, g.hosts, g.hosts+1, g.port)
	if err != nil {
		return 0, 0, err
	}
	g.hosts++
	before, err := cpuOf(g.gateway.Pid())
	if err != nil {
		return 0, 0, err
	}
	if _, envoy, err = g.envoy.change(ctx, text, g.authority, 0); err != nil {
		return 0, 0, err
	}
	after, err := cpuOf(g.gateway.Pid())
	return envoy * 1000, (after - before) * 1000, err
}

// listeners measures one more HTTPS host in the forms of Ingresses and of ListenerSets, and with a client CA.
func (r *runner) listeners(ctx context.Context) error {
	if r.muster == "" || r.envoy == "" {
		return errors.New("it needs -muster and -envoy")
	}
	few, many := r.size(250, 5), r.size(1000, 40)
	arms := []struct {
		column         string
		file           hostsFile
		hosts          int
		group          *hostsGroup
		memory         float64
		envoy, gateway []float64
	}{
		{column: number(float64(few)) + " Ingresses", file: ingressHosts, hosts: few},
		{column: number(float64(few)) + " ListenerSets", file: listenerSetHosts, hosts: few},
		{column: number(float64(many)) + " with client CAs", file: verifiedHosts, hosts: many},
	}
	for i := range arms {
		a := &arms[i]
		var err error
		a.group, err = r.startHosts(ctx, a.file, a.hosts)
		defer a.group.stop()
		if err != nil {
			return fmt.Errorf("%s: %w", a.column, err)
		}
		if a.memory, err = rssOf(a.group.envoy.Pid()); err != nil {
			return err
		}
	}
	for range r.samples {
		for i := range arms {
			envoy, gateway, err := arms[i].group.addHost(ctx)
			if err != nil {
				return fmt.Errorf("%s: %w", arms[i].column, err)
			}
			arms[i].envoy, arms[i].gateway = append(arms[i].envoy, envoy), append(arms[i].gateway, gateway)
		}
	}
	for _, a := range arms {
		r.report.set("listeners", "Envoy's memory (RSS)", a.column, "MB", []float64{a.memory / 1e6})
		r.report.set("listeners", "One more host: Envoy's CPU", a.column, "ms", a.envoy)
		r.report.set("listeners", "One more host: the gateway's CPU", a.column, "ms", a.gateway)
	}
	ingresses, sets, verified := arms[0], arms[1], arms[2]
	r.report.gate("listeners", "Envoy's CPU for a ListenerSet / an Ingress", median(sets.envoy)/median(ingresses.envoy), 2)
	r.report.gate("listeners", "the gateway's CPU for a ListenerSet / an Ingress", median(sets.gateway)/median(ingresses.gateway), 3)
	r.report.gate("listeners", "Envoy's RSS in MB with client CAs", verified.memory/1e6, 200)
	return nil
}
