package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// inputRun measures a binary on files that are wrong, multiply or are too large, and on small promotions.
type inputRun struct {
	*runner
	commands bulkRun
}

func (r *runner) input(ctx context.Context) error {
	if r.muster == "" {
		return errors.New("input needs -muster")
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	in := inputRun{r, bulkRun{muster: r.muster, dir: dir, file: filepath.Join(dir, "input.yaml")}}
	serve, err := in.commands.server(ctx, filepath.Join(dir, "server"))
	if err != nil {
		return err
	}
	return errors.Join(in.wrongFiles(ctx), in.multiplyingFiles(ctx), in.tooManyValues(ctx), serve(func(server *os.Process) error {
		return errors.Join(in.promotions(ctx, server), in.wrongRequests(ctx, server))
	}))
}

// numbered joins n copies of a text, in which # stands for the number of the copy.
func numbered(n int, text, separator string) string {
	copies := make([]string, n)
	for i := range copies {
		copies[i] = strings.ReplaceAll(text, "#", strconv.Itoa(i))
	}
	return strings.Join(copies, separator)
}

// linted has the samples of lint on one file, in seconds of CPU and in MB.
type linted struct {
	cpu, memory []float64
	refused     bool
}

func (in inputRun) lint(ctx context.Context, samples int, text string) (got linted, _ error) {
	if err := os.WriteFile(in.commands.file, []byte(text), 0o600); err != nil {
		return got, err
	}
	for range samples {
		cpu, memory, err := in.commands.run(ctx, in.muster, "lint", in.commands.file)
		exit, failed := errors.AsType[*exec.ExitError](err)
		if err != nil && (!failed || exit.ExitCode() != 2) {
			return got, err
		}
		got = linted{append(got.cpu, cpu), append(got.memory, memory), failed}
	}
	return got, nil
}

// compare records samples beside their baseline, and the most that their ratio may be.
func (in inputRun) compare(what, unit string, got, baseline []float64, limit float64) {
	in.report.row("input", what, unit, got, baseline, nil)
	in.report.gate("input", what, median(got)/median(baseline), limit)
}

const inputUpstream = `"upstream": {"nodes": {"127.0.0.1:7180": 1}}`

func (in inputRun) wrongFiles(ctx context.Context) error {
	text := `{"routes": [` + numbered(in.size(1000, 100), `{"id": "r#", "uri": "/r#", `+inputUpstream+`, "team": "shop"}`, ",\n") + `]}`
	one, oneErr := in.lint(ctx, in.samples, strings.ReplaceAll(text, "\n", " "))
	many, manyErr := in.lint(ctx, in.samples, text)
	services := "services:\n" + numbered(in.size(1500, 100), `- {name: s#, hosts: [s#.test], `+inputUpstream+`, routes: [{uris: [/a, /a/*], plugins: {key-auth: {}, cors: {}}}]}`, "\n")
	conflict, conflictErr := in.lint(ctx, in.samples, services+"\nconsumers: ["+numbered(2, "{username: c#, plugins: {key-auth: {key: same}}}", ", ")+"]")
	valid, validErr := in.lint(ctx, in.samples, services)
	if err := errors.Join(oneErr, manyErr, conflictErr, validErr); err != nil {
		return err
	}
	in.compare("CPU to lint errors on one line, against line breaks", "s", one.cpu, many.cpu, 1.2)
	in.compare("CPU to lint one conflict, against none", "s", conflict.cpu, valid.cpu, 1.3)
	return nil
}

func (in inputRun) multiplyingFiles(ctx context.Context) error {
	for _, file := range []struct{ what, text string }{
		{"a small file that compiles past the limit", fmt.Sprintf("services: [{name: shop, %s, hosts: [%s], routes: [%s]}]",
			inputUpstream, numbered(in.size(400, 50), "h#.example.com", ", "), numbered(500, "{name: r#, uris: [/p#]}", ", "))},
		{"1 KB whose aliases repeat wrong values", fmt.Sprintf("x-a: &a [%s]\nx-r: &r [%s]\nservices: [%s]",
			numbered(100, "x", ","), numbered(4, "{uri: /#, methods: *a, remote_addrs: *a}", ","), numbered(28, "{id: #,routes: *r}", ","))},
		{"1 KB whose aliases repeat a text", fmt.Sprintf("x-a: &a %s\nx-b: &b [%s]\nx-c: &c [%s]\nroutes: [%s]", strings.Repeat("x", 380),
			numbered(50, "*a", ","), numbered(50, "*b", ","), "{uri: /, plugins: {cors: {x: ["+numbered(60, "*c", ",")+"]}}}")},
	} {
		got, err := in.lint(ctx, 1, file.text)
		if err != nil {
			return err
		}
		in.report.row("input", "Memory to lint "+file.what, "MB", got.memory, nil, nil)
		in.report.gate("input", "MB for "+file.what, median(got.memory), 120)
	}
	const block = inputUpstream + `, plugins: {key-auth: {}, cors: {allow_origins: "https://shop.test"}, request-id: {}, prometheus: {},
  limit-count: {count: 100, time_window: 60, rejected_code: 429}, ip-restriction: {whitelist: [10.0.0.0/8, 192.168.0.0/16]}}`
	routes := in.size(20000, 200)
	shared, sharedErr := in.lint(ctx, 1, "x-block: &b {"+block+"}\nroutes:\n"+numbered(routes, "- {host: h#.test, uri: /, <<: *b}", "\n"))
	written, writtenErr := in.lint(ctx, 1, "routes:\n"+numbered(routes, "- {host: h#.test, uri: /, "+block+"}", "\n"))
	what := fmt.Sprintf("Memory to lint %d routes that share a block, against writing it out", routes)
	in.report.row("input", what, "MB", shared.memory, written.memory, nil)
	if shared.refused {
		in.report.text("input", what, "muster", "refused")
	}
	if written.refused {
		in.report.text("input", what, "Baseline", "refused")
	}
	return errors.Join(sharedErr, writtenErr)
}

func (in inputRun) tooManyValues(ctx context.Context) error {
	if in.smoke { // the limit has no smaller size
		return nil
	}
	values := func(n int) string { return "x-values: [" + strings.Repeat("0,", n) + "]" }
	refused, refusedErr := in.lint(ctx, 1, values(5_000_000))
	largest, largestErr := in.lint(ctx, 1, values(4<<20-2))
	if err := errors.Join(refusedErr, largestErr); err != nil {
		return err
	}
	if !refused.refused || largest.refused {
		return errors.New("the limit on values has changed")
	}
	in.compare("Memory to refuse 5 million values, against the most that are valid", "MB", refused.memory, largest.memory, 1)
	return nil
}

// serverCPU samples the CPU time of a server during an action.
func (in inputRun) serverCPU(ctx context.Context, server *os.Process, action func() error) (samples []float64, _ error) {
	for range in.samples {
		before, err := settled(ctx, server)
		if err = errors.Join(err, action()); err != nil {
			return nil, err
		}
		after, err := settled(ctx, server)
		if err != nil {
			return nil, err
		}
		samples = append(samples, after-before)
	}
	return samples, nil
}

// wrongRequests needs the group production.
func (in inputRun) wrongRequests(ctx context.Context, server *os.Process) error {
	put := func(body string) error {
		url := "http://" + os.Getenv("MUSTER_ADDR") + "/groups/production/apisix/admin/routes/wrong"
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, url, strings.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("X-API-KEY", os.Getenv("MUSTER_API_KEY"))
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusBadRequest {
			return fmt.Errorf("a wrong request got %s", resp.Status)
		}
		_, err = io.Copy(io.Discard, resp.Body)
		return err
	}
	body := `{"uri": "/", "methods": [` + numbered(in.size(30000, 300), "#", ",\n") + "]}"
	one, oneErr := in.serverCPU(ctx, server, func() error { return put(strings.ReplaceAll(body, "\n", " ")) })
	many, manyErr := in.serverCPU(ctx, server, func() error { return put(body) })
	if err := errors.Join(oneErr, manyErr); err != nil {
		return err
	}
	in.compare("The server's CPU for errors on one line, against line breaks", "s", one, many, 1.2)
	return nil
}

func (in inputRun) promotions(ctx context.Context, server *os.Process) error {
	for _, group := range []string{"staging", "production"} {
		service := `- {name: s#, hosts: [s#.` + group + `.test], ` + inputUpstream +
			`, routes: [{name: r, uris: [/a, /a/*], plugins: {limit-count: {count: 1#, time_window: 60}}}, {name: q, uris: [/b/*], plugins: {key-auth: {}}}]}`
		writeErr := os.WriteFile(in.commands.file, []byte("services:\n"+numbered(in.size(3000, 100), service, "\n")), 0o600)
		_, _, createErr := in.commands.run(ctx, in.muster, "group", "create", group)
		_, _, applyErr := in.commands.run(ctx, in.muster, "apply", "-g", group, in.commands.file)
		if err := errors.Join(writeErr, createErr, applyErr); err != nil {
			return err
		}
	}
	measure := func(command string) (atClient, atServer []float64, err error) {
		atServer, err = in.serverCPU(ctx, server, func() error {
			cpu, _, err := in.commands.run(ctx, in.muster, strings.Fields(command)...)
			atClient = append(atClient, cpu)
			return err
		})
		return atClient, atServer, err
	}
	dump, dumpAtServer, err := measure("dump -g production")
	if err != nil {
		return err
	}
	for _, promotion := range []struct{ what, flags string }{{"one service", "--only service/s7"}, {"without a change", ""}} {
		atClient, atServer, err := measure("promote --from staging --to production --yes " + promotion.flags)
		if err != nil {
			return err
		}
		in.compare("CPU to promote "+promotion.what+", against a dump", "s", atClient, dump, 4)
		in.report.row("input", "The server's CPU to promote "+promotion.what+", against a dump", "s", atServer, dumpAtServer, nil)
	}
	return nil
}
