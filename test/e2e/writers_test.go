//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/test/e2e/control"
)

const (
	// pacedPlan makes the first wave of a release last long enough for other writers.
	pacedPlan = "100%:2s;quiet=proceed"
	// busyGroup has the tenant's write loop.
	busyGroup = "r3"
	// tenantPause keeps the write loop within the longest history, which the audit needs.
	tenantPause = 50 * time.Millisecond
	// commandLimit is far above what any command needs.
	commandLimit = 2 * time.Minute
	// otherRounds is in how many rounds each disturbance happens.
	otherRounds = 3
)

// writers is a cluster in which the platform, a product team, on-call and a tenant write at the same time.
type writers struct {
	*platform
	mu       sync.Mutex
	commands []*writerCommand
	// banned and consumers are the platform's repository. On-call changes it too, but a running release has its own checkout.
	banned, consumers []string
}

// writerCommand is one run of the command line.
type writerCommand struct {
	// name is the message of its revisions.
	name   string
	args   []string
	urgent bool
	// wants has a text that each of its objects must contain; "" for an object that must be absent.
	wants map[string]string
	// compared is closed when a command on several groups has made all its dry runs.
	compared chan struct{}
	kill     context.CancelFunc

	started, comparedAt time.Time
	// before has the revision of each group when it started.
	before map[string]uint64
	stderr bytes.Buffer
	code   int
	rows   []writerRow
}

type writerRow struct {
	groupRow
	Revision uint64
}

// TestWriters_NobodyUndoesOrStarvesAnother runs rounds of a release with other commands and faults at random moments, and then audits
// the history.
func TestWriters_NobodyUndoesOrStarvesAnother(t *testing.T) {
	t.Parallel()
	seed := testseed.Value()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	w := startWriters(t)
	stopTenant := w.startTenant()
	disturbances := []func(*writerCommand){w.ban, w.revoke, w.hotfix, w.killCommand, w.killServer}
	rounds := make([][]func(*writerCommand), 12)
	for _, disturb := range disturbances {
		for _, i := range random.Perm(len(rounds))[:otherRounds] {
			rounds[i] = append(rounds[i], disturb)
		}
	}
	for _, round := range rounds {
		w.round(random, round)
	}
	for _, last := range w.round(random, nil) {
		if last.code != 0 {
			t.Errorf("beside only the tenant, %s has failed:\n%s", last.name, &last.stderr)
		}
	}
	stopTenant()
	w.must("", "wait", "--groups", "env=prod", "--timeout", "2m")
	w.audit()
}

func startWriters(t *testing.T) *writers {
	t.Helper()
	w := &writers{platform: &platform{t: t, dir: t.TempDir(), regions: []string{"r1", "r2", busyGroup}}, banned: []string{"192.0.2.1"}}
	var err error
	if w.cluster, err = control.StartCluster(t.Context(), muster, w.dir, 3); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.cluster.Close)
	w.site = &site{Dev: &control.Dev{API: w.cluster.API, Config: control.DevConfig{Binary: muster, DataDir: w.dir}}}
	w.must("", "group", "create", "staging")
	for _, group := range w.regions {
		w.must("", "group", "create", group, "--label", "env=prod", "--history-limit", "10000")
		gateway, err := w.StartGateway(group, group, "--servers", strings.Join(w.XDSAddrs, ","))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(gateway.Kill)
	}
	for i := range otherRounds {
		w.consumers = append(w.consumers, fmt.Sprint("partner-", i))
	}
	w.must(w.policy("first"), "apply", "-", "--owner", "platform", "--groups", "env=prod")
	w.must(shopRoute("first"), "apply", "-", "--owner", "shop", "-A")
	w.must("", "wait", "--groups", "env=prod", "--timeout", "2m")
	w.must("", "group", "update", w.regions[0], "--rollout", pacedPlan)
	return w
}

func shopRoute(version string) string {
	return fmt.Sprintf("routes: [{id: shop, uri: /shop, plugins: {mocking: {response_example: %s.}}}]\n", version)
}

func banOf(addresses []string) string {
	return fmt.Sprintf("{id: ban, plugins: {ip-restriction: {blacklist: [%s]}}}", strings.Join(addresses, ", "))
}

// policy returns the platform's files as the repository has them now.
func (w *writers) policy(version string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var consumers []string
	for _, name := range w.consumers {
		consumers = append(consumers, fmt.Sprintf("{username: %s}", name))
	}
	return fmt.Sprintf("global_rules: [%s, {id: trace, plugins: {request-id: {header_name: x-%s-id}}}]\nconsumers: [%s]\n",
		banOf(w.banned), version, strings.Join(consumers, ", "))
}

// round runs a release and a promotion, and the disturbances after the dry runs of the first. It returns those two.
func (w *writers) round(random *rand.Rand, disturbances []func(*writerCommand)) []*writerCommand {
	version := fmt.Sprint("v", len(w.commands))
	w.must(shopRoute(version), "apply", "-", "--owner", "shop", "-g", "staging")
	release := w.command("sync", w.write(version+".yaml", w.policy(version)), "--owner", "platform", "--groups", "env=prod", "--waves", "1,2", "--undo", "--yes", "--wait")
	release.wants = map[string]string{"global_rule/trace": "x-" + version + "-id", "global_rule/ban": w.banned[len(w.banned)-1]}
	promotion := w.command("promote", "--from", "staging", "--owner", "shop", "--groups", "env=prod", "--yes", "--wait")
	promotion.wants = map[string]string{"route/shop": version + "."}
	var running sync.WaitGroup
	running.Go(func() { w.run(release) })
	<-release.compared
	for _, disturb := range append(slices.Clone(disturbances), func(*writerCommand) { w.run(promotion) }) {
		delay := time.Duration(random.Int64N(int64(1500 * time.Millisecond)))
		running.Go(func() {
			sleep.For(w.t.Context(), delay)
			disturb(release)
		})
	}
	running.Wait()
	return []*writerCommand{release, promotion}
}

func (w *writers) ban(*writerCommand) {
	w.mu.Lock()
	address := fmt.Sprint("192.0.2.", len(w.banned)+1)
	w.banned = append(w.banned, address)
	file := w.write(address+".yaml", "global_rules: ["+banOf(w.banned)+"]\n")
	w.mu.Unlock()
	c := w.command("apply", file, "--owner", "platform", "--groups", "env=prod", "--urgent")
	c.urgent, c.wants = true, map[string]string{"global_rule/ban": address}
	w.run(c)
}

func (w *writers) revoke(*writerCommand) {
	w.mu.Lock()
	key := "consumer/" + w.consumers[0]
	w.consumers = w.consumers[1:]
	w.mu.Unlock()
	c := w.command("delete", key, "--owner", "platform", "--groups", "env=prod", "--yes")
	c.urgent, c.wants = true, map[string]string{key: ""}
	w.run(c)
}

// hotfix changes the product's route in two regions, and reverts that in the first while the promotion may have reached it.
func (w *writers) hotfix(release *writerCommand) {
	version := "fix-" + release.name
	fix := w.command("apply", w.write(version+".yaml", shopRoute(version)), "--owner", "shop", "--groups", "r2,r3")
	fix.wants = map[string]string{"route/shop": version + "."}
	w.run(fix)
	if len(fix.rows) > 0 && fix.rows[0].Result == "done" {
		w.run(w.command("revert", fmt.Sprint("r", fix.rows[0].Revision), "--owner", "shop", "-g", "r2", "--yes"))
	}
}

func (w *writers) killCommand(release *writerCommand) { release.kill() }

// killServer restarts one server. All get their turn, so the leader is among them.
func (w *writers) killServer(*writerCommand) {
	server := w.cluster.Members[0]
	w.cluster.Members = append(w.cluster.Members[1:], server)
	server.Kill()
	err := server.Start()
	if err == nil {
		err = w.cluster.Ready(w.t.Context(), server)
	}
	if err != nil {
		w.t.Error(err)
	}
}

// startTenant changes an object without an owner in a loop, until stop is called.
func (w *writers) startTenant() (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	inProcess := *w.API
	inProcess.Binary = "" // a process for each write would be too slow to starve anybody
	var loop sync.WaitGroup
	loop.Go(func() {
		for n := 0; sleep.For(ctx, tenantPause); n++ {
			_, err := inProcess.CLI(ctx, fmt.Sprintf("consumers: [{username: tenant, desc: write %d}]", n), "apply", "-", "-g", busyGroup, "-m", tenantMessage)
			if failure, ok := errors.AsType[*control.CLIError](err); ok && failure.Code == exitConflict {
				w.t.Errorf("the tenant is blocked: %v", err)
			}
		}
	})
	stop = func() { cancel(); loop.Wait() }
	w.t.Cleanup(stop)
	return stop
}

// command registers a command, and names it in its revisions.
func (w *writers) command(args ...string) *writerCommand {
	w.mu.Lock()
	defer w.mu.Unlock()
	name := args[0] + "-" + strconv.Itoa(len(w.commands))
	c := &writerCommand{name: name, args: append(args, "-m", name, "-o", "json"), compared: make(chan struct{})}
	w.commands = append(w.commands, c)
	return c
}

// run runs a command to its end.
func (w *writers) run(c *writerCommand) {
	ctx, cancel := context.WithTimeout(w.t.Context(), commandLimit)
	defer cancel()
	c.kill, c.before = cancel, w.revisions()
	var stdout bytes.Buffer
	cmd := exec.CommandContext(ctx, muster, c.args...)
	cmd.Env = append(os.Environ(), "MUSTER_ADDR="+strings.Join(w.AdminAddrs, ","), "MUSTER_API_KEY="+w.Key, "XDG_CONFIG_HOME="+w.Home)
	cmd.Stdout, cmd.Stderr = &stdout, c
	c.started = time.Now()
	_ = cmd.Run() // the exit code tells
	if c.comparedAt.IsZero() {
		close(c.compared)
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		w.t.Errorf("%s has not ended:\n%s", c.name, &c.stderr)
	}
	c.code = cmd.ProcessState.ExitCode()
	_ = json.Unmarshal(stdout.Bytes(), &c.rows) // a command on one group has no rows, nor has a killed one
}

// Write collects the progress, and notes when the first wave begins.
func (c *writerCommand) Write(text []byte) (int, error) {
	c.stderr.Write(text)
	if c.comparedAt.IsZero() && strings.Contains(c.stderr.String(), "Wave 1 of") {
		c.comparedAt = time.Now()
		close(c.compared)
	}
	return len(text), nil
}
