package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/musterhq/muster/cmd/muster/cli"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The most that an operation on one object may cost in a group of ten times the size, as a multiple.
const (
	maxCPUGrowth   = 2
	maxCountGrowth = 1.5
)

// growth measures operations on one object in a large group, against a tenth of it. The counts of allocations and
// their bytes do not depend on the machine's load, so a smoke run checks only them.
func (r *runner) growth(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	large := r.size(10000, 1000)
	for _, layout := range layouts() {
		if err := r.growthIn(ctx, filepath.Join(dir, layout.id), layout, [2]int{large / 10, large}); err != nil {
			return fmt.Errorf("%s: %w", layout.name, err)
		}
	}
	return nil
}

func (r *runner) growthIn(ctx context.Context, dir string, layout layout, sizes [2]int) error {
	raft, admin, err := twoPorts()
	if err != nil {
		return err
	}
	server, err := spawn(ctx, "node", "-id", layout.id, "-dir", dir, "-raft", raft, "-admin", admin, "-addr", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer server.stop()
	if _, err := server.call(request{Do: "addr"}); err != nil {
		return err
	}
	conn, err := dialEagerly(admin)
	if err != nil {
		return err
	}
	defer conn.Close()
	certs, err := newCertificates()
	if err != nil {
		return err
	}
	var users [2]*user
	for i, size := range sizes {
		users[i] = &user{api: musterv1.NewAdminServiceClient(conn), addr: admin, dir: dir, group: groupName(i), services: size, layout: layout, certs: certs}
		if err := users[i].fill(ctx); err != nil {
			return err
		}
	}
	for _, op := range layout.operations {
		var costs [2]costs
		for round := range 1 + r.size(2*r.samples+1, 3) { // the first one warms up, and builds the indexes
			for i, u := range users {
				if round == 1 {
					costs[i] = nil
				}
				u.n++
				atServer, atClient, err := measure(server, func() error { return op.run(ctx, u) })
				if err != nil {
					return fmt.Errorf("%s: %w", op.name, err)
				}
				costs[i] = append(costs[i], [2]reply{atServer, atClient})
			}
		}
		r.reportGrowth(op.name+layout.name, 0, sizes, costs)
		if strings.HasPrefix(op.name, "`muster") {
			r.reportGrowth(op.name+layout.name+": the command", 1, sizes, costs)
		}
	}
	return nil
}

// costs has what the server and the client used for each run of an operation.
type costs [][2]reply

func (c costs) median(side int, of func(reply) float64) float64 {
	values := make([]float64, len(c))
	for i, both := range c {
		values[i] = of(both[side])
	}
	return median(values)
}

func (r *runner) reportGrowth(what string, side int, sizes [2]int, of [2]costs) {
	cpu := func(p reply) float64 { return p.CPU * 1e3 }
	for i, size := range sizes {
		r.report.set("growth", what, fmt.Sprintf("CPU, %d services", size), "ms", []float64{of[i].median(side, cpu)})
	}
	for _, m := range []struct {
		name string
		of   func(reply) float64
	}{
		{"CPU", cpu},
		{"Allocations", func(p reply) float64 { return float64(p.Count) }},
		{"Allocated bytes", func(p reply) float64 { return float64(p.Bytes) }},
	} {
		ratio := of[1].median(side, m.of) / of[0].median(side, m.of)
		r.report.text("growth", what, m.name+", ratio", fmt.Sprintf("%.2f", ratio))
		if m.name != "CPU" {
			r.report.gate("growth", what+", "+m.name, ratio, maxCountGrowth)
		} else if !r.smoke {
			r.report.gate("growth", what+", CPU", ratio, maxCPUGrowth)
		}
	}
}

// allocated returns the CPU time of this process, and the number and bytes of its allocations.
func allocated() reply {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return reply{CPU: cpuSeconds(), Count: int64(m.Mallocs), Bytes: int64(m.TotalAlloc)}
}

// allocatedAtRest is allocated once the work that follows a response, such as publishing, has ended.
func allocatedAtRest() reply {
	for before := allocated(); ; {
		time.Sleep(2 * time.Millisecond)
		now := allocated()
		if now.Count-before.Count < 5 {
			return now
		}
		before = now
	}
}

// measure returns what the server and this process use for f.
func measure(server *child, f func() error) (atServer, here reply, err error) {
	since := func(before, after reply) reply {
		return reply{CPU: after.CPU - before.CPU, Count: after.Count - before.Count, Bytes: after.Bytes - before.Bytes}
	}
	serverBefore, err := server.call(request{Do: "allocated"})
	if err != nil {
		return atServer, here, err
	}
	before := allocated()
	err = f()
	here = since(before, allocated())
	serverAfter, failed := server.call(request{Do: "allocated"})
	return since(serverBefore, serverAfter), here, errors.Join(err, failed)
}

// user works on one group.
type user struct {
	api              musterv1.AdminServiceClient
	addr, dir, group string
	services         int
	layout           layout
	certs            *certificates
	// n differs for each run of an operation. It selects a service, and makes a write a change.
	n int
	// token is that of a page near the end of the routes.
	token string
}

// muster runs a command in this process, so that the start of the program does not hide its cost.
func (u *user) muster(ctx context.Context, stdin string, args ...string) error {
	env := map[string]string{
		"MUSTER_ADDR": u.addr, "MUSTER_API_KEY": benchKey, "XDG_CONFIG_HOME": u.dir, "TMPDIR": u.dir,
		"EDITOR": fmt.Sprintf(`sed -i 's/\(desc[a-z]*\): .*/\1: edit %d/'`, u.n),
	}
	var out bytes.Buffer
	code := cli.Run(ctx, append(args, "-g", u.group), cli.Env{
		Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &out, Now: time.Now,
		LookupEnv: func(name string) (string, bool) { return env[name], env[name] != "" },
	})
	if code != 0 || strings.Contains(out.String(), "Nothing was changed") {
		return fmt.Errorf("exit code %d: %s", code, &out)
	}
	return nil
}

// http calls the admin port. GROUP in the path stands for the group.
func (u *user) http(ctx context.Context, method, path, body string) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+u.addr+strings.Replace(path, "GROUP", u.group, 1), strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = http.Header{"X-Api-Key": {benchKey}, "Content-Type": {"application/json"}, "User-Agent": {"bench"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", resp.Status, text)
	}
	return err
}
