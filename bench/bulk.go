package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// bulk is B17: what a file of many services costs, in CPU. The floor reads the same text
// into plain structs, with the YAML library that muster uses, and encodes and decodes the
// request that they make.
func (r *runner) bulk(ctx context.Context) error {
	if r.muster == "" {
		fmt.Fprintln(os.Stderr, "B17 is left out: -muster names no muster")
		return nil
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	services := r.size(10000, 1000)
	b := bulkRun{muster: r.muster, dir: dir, file: filepath.Join(dir, "services.yaml")}
	if err := os.WriteFile(b.file, bulkFile(services), 0o600); err != nil {
		return err
	}
	var floor, lint, apply, start, memory []float64
	for s := range max(r.samples/2, 1) {
		plain, _, err := b.run(ctx, os.Args[0], "read", b.file)
		if err != nil {
			return err
		}
		linted, _, err := b.run(ctx, r.muster, "lint", b.file)
		if err != nil {
			return err
		}
		got, err := b.sample(ctx, filepath.Join(dir, strconv.Itoa(s)))
		if err != nil {
			return err
		}
		floor, lint = append(floor, plain), append(lint, linted)
		apply, start, memory = append(apply, got.client+got.server), append(start, got.start), append(memory, got.memory)
	}
	what := fmt.Sprintf("%d services with 2 routes each", services)
	r.report.row("B17", "CPU to lint "+what, "s", lint, floor, nil)
	r.report.row("B17", "CPU to apply them, client and server", "s", apply, floor, nil)
	r.report.row("B17", "Client memory during the apply", "MB", memory, nil, nil)
	r.report.row("B17", "CPU to start a server that stores them", "s", start, nil, nil)
	r.report.gate("B17", "lint / baseline", median(lint)/median(floor), 2)
	r.report.gate("B17", "apply / baseline", median(apply)/median(floor), 5)
	return nil
}

type bulkRun struct{ muster, dir, file string }

// bulkSample is CPU in seconds and memory in MB.
type bulkSample struct{ client, server, start, memory float64 }

// run runs a program to its end and returns its CPU time and the most memory that it had, also if the program fails.
func (b bulkRun) run(ctx context.Context, program string, args ...string) (cpu, megabytes float64, err error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &said
	if err = cmd.Run(); err != nil {
		err = fmt.Errorf("%s: %w: %s", args[0], err, &said)
	}
	if cmd.ProcessState == nil {
		return 0, 0, err
	}
	if usage, ok := cmd.ProcessState.SysUsage().(*syscall.Rusage); ok {
		megabytes = float64(usage.Maxrss) / 1024
	}
	return (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds(), megabytes, err
}

// server returns a function that runs a server on a directory while it is used. It points the commands of run at that server.
func (b bulkRun) server(ctx context.Context, dir string) (serve func(use func(*os.Process) error) error, _ error) {
	keys := dir + "-keys.json"
	key, err := exec.CommandContext(ctx, b.muster, "api-key", "create", "bench", "--role", "admin", "--all-groups", "--api-keys-file", keys).Output()
	if err != nil {
		return nil, fmt.Errorf("api-key create: %w", err)
	}
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	addr := "127.0.0.1:" + strconv.Itoa(port)
	if err := errors.Join(os.Setenv("MUSTER_ADDR", addr), os.Setenv("MUSTER_API_KEY", strings.TrimSpace(string(key)))); err != nil {
		return nil, err
	}
	return func(use func(*os.Process) error) error {
		cmd := exec.CommandContext(ctx, b.muster, "server", "--server-id", "bench", "--data-dir", dir, "--bootstrap", "--insecure",
			"--admin-addr", addr, "--xds-addr", "127.0.0.1:0", "--api-keys-file", keys, "--log-level", "error")
		if err := cmd.Start(); err != nil {
			return err
		}
		err := use(cmd.Process)
		return errors.Join(err, cmd.Process.Signal(os.Interrupt), cmd.Wait())
	}, nil
}

// sample applies the file to a new server, and starts that again.
func (b bulkRun) sample(ctx context.Context, dir string) (got bulkSample, err error) {
	serve, err := b.server(ctx, dir)
	if err != nil {
		return got, err
	}
	err = serve(func(server *os.Process) error {
		if _, _, err := b.run(ctx, b.muster, "group", "create", "default"); err != nil {
			return err
		}
		before, err := settled(ctx, server)
		if err != nil {
			return err
		}
		if got.client, got.memory, err = b.run(ctx, b.muster, "apply", b.file); err != nil {
			return err
		}
		after, err := settled(ctx, server)
		got.server = after - before
		return err
	})
	if err != nil {
		return got, err
	}
	return got, serve(func(server *os.Process) error {
		if _, _, err := b.run(ctx, b.muster, "get", "service/s1", "-o", "json"); err != nil {
			return err
		}
		got.start, err = settled(ctx, server)
		return err
	})
}

// settled waits until a process is idle, and returns its CPU time until then.
func settled(ctx context.Context, p *os.Process) (float64, error) {
	for last := -1.0; ; {
		cpu, err := cpuOf(p.Pid)
		if err != nil || cpu-last < 0.05 {
			return cpu, err
		}
		last = cpu
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// bulkFile is a file in muster's shape. No two plugin configurations are equal.
func bulkFile(services int) []byte {
	var text bytes.Buffer
	text.WriteString("services:\n")
	for i := range services {
		fmt.Fprintf(&text, `  - id: s%d
    name: service-%[1]d
    description: Orders and payments of shop %[1]d
    hosts: [shop-%[1]d.example.com]
    upstream:
      type: roundrobin
      nodes:
        - {host: 10.%d.%d.1, port: 8080, weight: 1}
        - {host: 10.%[2]d.%[3]d.2, port: 8080, weight: 1}
    routes:
      - id: s%[1]d-read
        name: read-%[1]d
        uris: [/orders/*]
        methods: [GET, HEAD]
        plugins:
          limit-count: {count: %[4]d, time_window: 60, rejected_code: 429}
      - id: s%[1]d-write
        name: write-%[1]d
        uris: [/payments/*]
        methods: [POST]
`, i, i>>8&255, i&255, 100+i)
	}
	return text.Bytes()
}

// plainFile is the file as plain structs.
type plainFile struct {
	Services []struct {
		ID, Name, Description string
		Hosts                 []string
		Upstream              struct {
			Type  string
			Nodes []struct {
				Host         string
				Port, Weight int32
			}
		}
		Routes []struct {
			ID, Name      string
			URIs, Methods []string
			Plugins       map[string]map[string]any
		}
	}
}

// readPlain is the floor of B17.
func readPlain(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var file plainFile
	if err := yaml.Unmarshal(text, &file); err != nil {
		return err
	}
	req := &musterv1.CommitRequest{}
	put := func(r *musterv1.Resource) {
		req.Changes = append(req.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	for _, s := range file.Services {
		upstream := &musterv1.Upstream{}
		for _, n := range s.Upstream.Nodes {
			upstream.Nodes = append(upstream.Nodes, &musterv1.Node{Host: n.Host, Port: n.Port, Weight: &n.Weight})
		}
		put(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: s.ID, Name: s.Name, Desc: s.Description, Hosts: s.Hosts, Upstream: upstream}}})
		for _, route := range s.Routes {
			put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: route.ID, Name: route.Name, ServiceId: s.ID, Uris: route.URIs, Methods: route.Methods}}})
		}
	}
	encoded, err := proto.Marshal(req)
	if err != nil {
		return err
	}
	return proto.Unmarshal(encoded, &musterv1.CommitRequest{})
}
