package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/cmd/muster/cli"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
)

const (
	labGroup   = "default"
	labGateway = "gateway"
	// emptyGroup gets only dry runs.
	emptyGroup = "empty"
	// labTimeout is long enough for the largest group on a busy machine.
	labTimeout = 10 * time.Minute
)

// side is who does a part of an operation's work, in the order in which a change reaches them.
type side int

const (
	clientSide side = iota
	serverSide
	relaySide
	gatewaySide
	// elapsedSide has the step's duration in place of a CPU time.
	elapsedSide
	sideCount
)

func (s side) String() string {
	return [...]string{"the command", "the server", "the relay", "the gateway", "elapsed time"}[s]
}

// usages has what each side uses.
type usages [sideCount]usage

// lab is a server with one group, a relay below it, and a gateway below that.
type lab struct {
	shape  groupShape
	routes int
	dir    string
	// binary runs the daemons and the commands. If it is empty they are this program's, whose allocations can be counted.
	binary string

	daemons               [sideCount]*daemon // nil for a side without one
	adminAddr, statusAddr string
	conn                  *grpc.ClientConn
	api                   musterv1.AdminServiceClient
	// mute accepts no connection. It is the server of a gateway that must start from its cache.
	mute    net.Listener
	changes []*musterv1.Change // those that filled the group

	// run counts the runs of the current operation, from 1.
	run      int
	revision uint64
	// token is that of the last ten routes, and ssl the body of a new certificate.
	token, ssl string
	// client is what the commands of the current step have used.
	client usage
}

// both calls f for two labs at once.
func both(labs [2]*lab, f func(*lab) error) error {
	var all errgroup.Group
	for _, l := range labs {
		all.Go(func() error { return f(l) })
	}
	return all.Wait()
}

func (l *lab) filePath() string { return filepath.Join(l.dir, "group.json") }

// start returns when the gateway has the group.
func (l *lab) start(ctx context.Context) (err error) {
	if l.mute, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		return err
	}
	var xdsAddr, relayAddr string
	if l.adminAddr, xdsAddr, err = twoPorts(); err != nil {
		return err
	}
	keys := filepath.Join(l.dir, "keys.json")
	if err := auth.WriteKeys(keys, []auth.Key{auth.NewKey("bench", auth.RoleAdmin, benchKey)}); err != nil {
		return err
	}
	err = l.startDaemon(ctx, serverSide, "server", "--server-id", "bench", "--bootstrap", "--insecure", "--api-keys-file", keys, "--admin-addr", l.adminAddr, "--xds-addr", xdsAddr)
	if err != nil {
		return err
	}
	if l.conn, err = dialEagerly(l.adminAddr); err != nil {
		return err
	}
	l.api = musterv1.NewAdminServiceClient(l.conn)
	if err := l.fill(ctx); err != nil {
		return err
	}
	if relayAddr, l.statusAddr, err = twoPorts(); err != nil {
		return err
	}
	if err := l.startDaemon(ctx, relaySide, "relay", "--relay-id", "relay", "--insecure", "--servers", xdsAddr, "--xds-addr", relayAddr); err != nil {
		return err
	}
	if err := l.startGateway(ctx, relayAddr); err != nil {
		return err
	}
	_, err = l.catchUp(ctx)
	return err
}

func (l *lab) startDaemon(ctx context.Context, s side, name string, args ...string) (err error) {
	dir := filepath.Join(l.dir, name)
	l.daemons[s], err = startDaemon(ctx, l.binary, dir+".log", slices.Concat([]string{name, "--data-dir", dir}, args))
	return err
}

// startGateway returns when the gateway is ready.
func (l *lab) startGateway(ctx context.Context, server string) error {
	err := l.startDaemon(ctx, gatewaySide, "gateway", "-g", labGroup, "--node-id", labGateway, "--servers", server,
		"--http-addr", "127.0.0.1:0", "--https-addr", "127.0.0.1:0", "--ops-addr", l.statusAddr, "--shutdown-delay", "0s")
	if err != nil {
		return err
	}
	return l.await(ctx, "the gateway is ready", func() bool {
		_, err := call(ctx, http.MethodGet, l.statusAddr, "/readyz", "")
		return err == nil
	})
}

func stopGateway(_ context.Context, l *lab) error {
	l.daemons[gatewaySide].stop()
	l.daemons[gatewaySide] = nil
	return nil
}

func startGatewayAlone(ctx context.Context, l *lab) error {
	return l.startGateway(ctx, l.mute.Addr().String())
}

func (l *lab) stop() {
	for _, d := range slices.Backward(l.daemons[:]) {
		if d != nil {
			d.stop()
		}
	}
	if l.conn != nil {
		_ = l.conn.Close()
	}
	if l.mute != nil {
		_ = l.mute.Close()
	}
}

// fill creates the groups.
func (l *lab) fill(ctx context.Context) error {
	text := []byte(l.shape.file(l.routes))
	if err := os.WriteFile(l.filePath(), text, 0o600); err != nil {
		return err
	}
	file, problems := resource.DecodeFile(l.filePath(), text)
	if len(problems) > 0 {
		return problems
	}
	for _, r := range file.Resources {
		l.changes = append(l.changes, put(r))
	}
	for _, id := range []string{labGroup, emptyGroup} {
		var err error
		created := func() bool { // the server refuses writes until it leads
			ctx, cancel := context.WithTimeout(asBench(ctx), time.Minute)
			defer cancel()
			_, err = l.api.CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: id}})
			return err == nil
		}
		if failed := until(ctx, "the group exists", created); failed != nil {
			return errors.Join(failed, err)
		}
	}
	if err := l.commit(ctx, &musterv1.CommitRequest{Group: labGroup, Changes: l.changes}); err != nil {
		return err
	}
	// All routes but the last ten, in two pages.
	list := &musterv1.ListResourcesRequest{Group: labGroup, Kinds: []musterv1.Kind{musterv1.Kind_KIND_ROUTE}, PageSize: uint32(min(l.routes/2-5, 10000)), Digests: true}
	for range 2 {
		page, err := l.api.ListResources(asBench(ctx), list, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		if err != nil {
			return err
		}
		list.PageToken = page.GetNextPageToken()
	}
	l.token = list.GetPageToken()
	return nil
}

func (l *lab) commit(ctx context.Context, req *musterv1.CommitRequest) error {
	ctx, cancel := context.WithTimeout(asBench(ctx), labTimeout)
	defer cancel()
	_, err := l.api.Commit(ctx, req, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	return err
}

// compileAgain has the server validate and compile all objects, without the client's parsing or the log's disk.
func compileAgain(ctx context.Context, l *lab) error {
	return l.commit(ctx, &musterv1.CommitRequest{Group: emptyGroup, Changes: l.changes, DryRun: true})
}

func newCertificate(_ context.Context, l *lab) error {
	certs, err := newCertificates()
	if err != nil {
		return err
	}
	change, err := certs.change(0)
	ssl := change.GetPut().GetSsl()
	l.ssl = fmt.Sprintf(`{"snis": %q, "cert": %q, "key": %q}`, ssl.GetSnis(), ssl.GetCert(), ssl.GetKey())
	return err
}

// await checks a condition whenever the daemons rest, so that few checks add to their work.
func (l *lab) await(ctx context.Context, what string, ok func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, labTimeout)
	defer cancel()
	for {
		if err := awaitRest(ctx, l.daemons[:]); err != nil {
			return fmt.Errorf("waiting until %s: %w", what, err)
		}
		if ok() {
			return nil
		}
	}
}

// catchUp reads the group's revision, and waits until the gateway, if there is one, has it. late is true if the gateway lacked it.
func (l *lab) catchUp(ctx context.Context) (late bool, _ error) {
	resp, err := l.api.GetGroup(asBench(ctx), &musterv1.GetGroupRequest{Group: labGroup})
	if err != nil || l.daemons[gatewaySide] == nil || resp.GetGroup().GetRevision() == l.revision {
		return false, err
	}
	l.revision = resp.GetGroup().GetRevision()
	done := func() bool {
		var status gatewayStatus
		status, err = l.gatewayStatus(ctx)
		return err != nil || status.Revision == l.revision
	}
	if done() {
		return false, err
	}
	waitErr := l.await(ctx, fmt.Sprint("the gateway has revision ", l.revision), done)
	return true, errors.Join(err, waitErr)
}

type gatewayStatus struct {
	Revision uint64 `json:"revision"`
	Refused  int    `json:"refused"`
}

// gatewayStatus fails if the gateway refuses a part of its configuration.
func (l *lab) gatewayStatus(ctx context.Context) (status gatewayStatus, _ error) {
	text, err := call(ctx, http.MethodGet, l.statusAddr, "/status", "")
	if err == nil {
		err = json.Unmarshal(text, &status)
	}
	if status.Refused > 0 {
		err = fmt.Errorf("the gateway refuses %d resources", status.Refused)
	}
	return status, err
}

// measure runs an operation once, and returns what each side has used until all rest again. It fails unless a write makes
// exactly one revision, and any other step none.
func (l *lab) measure(ctx context.Context, op operation, run int) (used usages, _ error) {
	l.run = run
	if op.prepare.run != nil {
		if err := op.prepare.run(ctx, l); err != nil {
			return used, err
		}
		if _, err := l.catchUp(ctx); err != nil {
			return used, err
		}
	}
	want := l.revision
	if op.class == writeClass {
		want++
	}
	before, err := l.usages(ctx)
	if err != nil {
		return used, err
	}
	l.client = usage{}
	start := time.Now()
	err = op.step.run(ctx, l)
	elapsed := time.Since(start)
	switch {
	case op.refusal == "" && err != nil:
		return used, err
	case op.refusal != "" && (err == nil || !strings.Contains(err.Error(), op.refusal)):
		return used, errors.Join(fmt.Errorf("want a refusal with %q", op.refusal), err)
	}
	if used, err = l.usages(ctx); err != nil {
		return used, err
	}
	// The checks are not measured, unless they show that the change was still waiting for a timer.
	switch late, err := l.catchUp(ctx); {
	case err != nil:
		return used, err
	case l.revision != want:
		return used, fmt.Errorf("the group is at revision %d, want %d", l.revision, want)
	case late:
		if used, err = l.usages(ctx); err != nil {
			return used, err
		}
	}
	for s := range used {
		used[s] = used[s].minus(before[s])
	}
	used[clientSide], used[elapsedSide][cpuTime] = l.client, elapsed.Seconds()
	return used, nil
}

// usages waits until the daemons rest, and returns what they have used since their start. Only the gateway's writes count.
func (l *lab) usages(ctx context.Context) (all usages, err error) {
	if err := awaitRest(ctx, l.daemons[:]); err != nil {
		return all, err
	}
	for s, d := range l.daemons {
		if d == nil {
			continue
		}
		if all[s], err = d.usage(); err != nil {
			return all, err
		}
		if side(s) != gatewaySide {
			all[s][writtenBytes] = 0
		}
	}
	return all, nil
}

// muster runs a command, and sets l.client. Without a binary it runs in this process, so that the start of the program does not hide its cost.
func (l *lab) muster(ctx context.Context, stdin string, args ...string) error {
	env := map[string]string{
		"MUSTER_ADDR": l.adminAddr, "MUSTER_API_KEY": benchKey, "XDG_CONFIG_HOME": l.dir, "TMPDIR": l.dir, "PATH": os.Getenv("PATH"),
		"EDITOR": withNumber(`sed -i 's/\(desc[a-z]*\): .*/\1: edit #/'`, l.run),
	}
	args = append(args, "--request-timeout", labTimeout.String())
	var said bytes.Buffer
	if l.binary != "" {
		cmd := exec.CommandContext(ctx, l.binary, args...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &said, &said
		for name, value := range env {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
		err := cmd.Run()
		if state := cmd.ProcessState; state != nil {
			l.client = usage{cpuTime: (state.UserTime() + state.SystemTime()).Seconds()}
		}
		if err != nil {
			return fmt.Errorf("%w: %.2000s", err, &said)
		}
		return nil
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection would charge the command for the benchmark's heap
	before := ownUsage()
	code := cli.Run(ctx, args, cli.Env{
		Stdin: strings.NewReader(stdin), Stdout: &said, Stderr: &said, Now: time.Now,
		LookupEnv: func(name string) (string, bool) { return env[name], env[name] != "" },
	})
	l.client = ownUsage().minus(before)
	if code != 0 {
		return fmt.Errorf("exit code %d: %.2000s", code, &said)
	}
	return nil
}

// call sends an HTTP request to one of a lab's ports, and returns the body of a successful response.
func call(ctx context.Context, method, addr, path, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"X-Api-Key": {benchKey}, "Content-Type": {"application/json"}, "User-Agent": {"bench"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %.2000s", resp.Status, text)
	}
	return text, err
}
