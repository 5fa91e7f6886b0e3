package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/control"
)

// supervisedLab is a development server, and an agent with its Envoy.
type supervisedLab struct {
	dev   *control.Dev
	agent *control.Relay
	envoy int // its process id
}

// startSupervised runs a lab with so many services. One in a hundred has a health check.
func (r *runner) startSupervised(ctx context.Context, dir string, services int) (_ *supervisedLab, err error) {
	l := &supervisedLab{}
	if l.dev, err = control.StartDev(ctx, control.DevConfig{Binary: r.muster, DataDir: filepath.Join(dir, "dev")}); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			l.stop()
		}
	}()
	file := []string{"services:"}
	for i := range services {
		var checks string
		if i%100 == 0 {
			checks = ", checks: {active: {type: tcp, healthy: {interval: 60}, unhealthy: {interval: 60}}}"
		}
		file = append(file, fmt.Sprintf("- {id: s%d, hosts: [s%[1]d.test], upstream: {nodes: {'127.0.0.1:%d': 1}%s}, routes: [{id: r%[1]d, uris: [/a/*]}]}", i, 10000+i, checks))
	}
	if _, err := l.dev.CLI(ctx, strings.Join(file, "\n"), "apply", "-f", "-"); err != nil {
		return nil, err
	}
	plain, err := freePort()
	secure, secureErr := freePort()
	if err := errors.Join(err, secureErr); err != nil {
		return nil, err
	}
	l.agent, err = control.StartAgent(r.muster, dir, "default", "envoy", l.dev.XDSAddr(), "--envoy", r.envoy, "--admin-port", "0",
		"--http-addr", loopback(plain), "--https-addr", loopback(secure))
	if err != nil {
		return nil, err
	}
	if err := l.wait(ctx); err != nil {
		return nil, err
	}
	l.envoy, err = childOf(l.agent.Pid())
	return l, err
}

func (l *supervisedLab) wait(ctx context.Context) error {
	_, err := l.dev.CLI(ctx, "", "wait", "--timeout", "5m")
	return err
}

func (l *supervisedLab) stop() {
	if l.agent != nil {
		l.agent.Kill() // Envoy ends with it
	}
	l.dev.Close()
}

// childOf returns the only child of a process.
func childOf(pid int) (int, error) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		if text, _ := os.ReadFile(list); len(text) > 0 {
			return strconv.Atoi(strings.TrimSpace(string(text)))
		}
	}
	return 0, fmt.Errorf("process %d has no child", pid)
}

// mainThread returns how many seconds Envoy's main thread has run or waited for a CPU.
func (l *supervisedLab) mainThread() (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/schedstat", l.envoy))
	if err != nil {
		return 0, err
	}
	var ran, waited float64
	_, err = fmt.Sscan(string(text), &ran, &waited)
	return (ran + waited) / 1e9, err
}

// burst writes routes one by one, 40 a second. It returns the percentage of that time in which the main thread was busy.
func (l *supervisedLab) burst(ctx context.Context, writes int) (float64, error) {
	began := time.Now()
	before, err := l.mainThread()
	if err != nil {
		return 0, err
	}
	for i := range writes {
		body := strings.NewReader(fmt.Sprintf(`{"uri": "/new", "service_id": "s%d"}`, i))
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, fmt.Sprintf("http://%s/apisix/admin/routes/new%d", l.dev.AdminAddrs[0], i), body)
		if err != nil {
			return 0, err
		}
		req.Header.Set("X-Api-Key", l.dev.Key)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return 0, err
		}
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusCreated {
			return 0, fmt.Errorf("%s: %s", req.URL, resp.Status)
		}
		sleep.For(ctx, time.Until(began.Add(time.Duration(i+1)*time.Second/40)))
	}
	after, err := l.mainThread()
	busy := 100 * (after - before) / time.Since(began).Seconds()
	return busy, errors.Join(err, l.wait(ctx))
}

// mainThreadCost measures a large Envoy below an agent, idle and during a burst of writes.
func (r *runner) mainThreadCost(ctx context.Context) error {
	if r.muster == "" || r.envoy == "" {
		return errors.New("it needs -muster and -envoy")
	}
	services, writes, window := r.size(5000, 100), r.size(500, 20), time.Duration(r.size(60, 1))*time.Second
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	l, err := r.startSupervised(ctx, dir, services)
	if err != nil {
		return err
	}
	defer l.stop()
	sleep.For(ctx, window/6) // for the work that follows the first configuration
	before, beforeErr := cpuOf(l.envoy)
	sleep.For(ctx, window)
	after, afterErr := cpuOf(l.envoy)
	busy, err := l.burst(ctx, writes)
	if err := errors.Join(beforeErr, afterErr, err); err != nil {
		return err
	}
	r.report.set("idle", fmt.Sprintf("CPU a second while idle, %d services", services), "muster", "ms", []float64{1e3 * (after - before) / window.Seconds()})
	r.report.set("idle", fmt.Sprintf("Main thread busy during %d single writes", writes), "muster", "%", []float64{busy})
	if !r.smoke {
		r.report.gate("idle", "percent busy during the writes", busy, 30)
	}
	return nil
}
