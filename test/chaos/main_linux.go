// Command chaos runs real servers in network namespaces, on disks that can be
// made to misbehave, does to them what goes wrong in the field, and holds them
// to their promises by what clients and data planes see. It needs root on Linux.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/test/chaos/netlab"
)

type options struct {
	seed     uint64
	faults   int
	each     int
	parallel int
	rows     string
	keep     string
	race     bool
	list     bool
	limit    time.Duration
	failFast bool
	prove    bool
	check    bool
	save     string
	page     string
	from     string
	atLeast  time.Duration
	old      string
	envoy    string
	binary   string
	network  string
	hold     time.Duration
}

func main() {
	code, err := start()
	if err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		code = max(code, 1)
	}
	os.Exit(code)
}

// binaryEnv tells the process in the namespaces where the server's binary is:
// it has no network to build it with.
const binaryEnv = "MUSTER_CHAOS_BINARY"

func start() (int, error) {
	var o options
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the first schedule; the next have the numbers after it")
	flag.IntVar(&o.faults, "faults", 100, "how many faults, in schedules of 25")
	flag.IntVar(&o.each, "each", 0, "every kind of fault so many times, instead of -faults")
	flag.DurationVar(&o.atLeast, "at-least", 0, "with -each: add every fault at a distance, then random faults until the run has lasted so long, a third of it at a distance")
	flag.StringVar(&o.network, "network", lan().name, "conditions of the clusters: lan, dead-dns, distance or distance+dead-dns")
	flag.DurationVar(&o.hold, "hold", 15*time.Second, "how long the faults last that are checked meanwhile")
	flag.StringVar(&o.binary, "binary", "", "muster to test instead of building one; without failpoints, the faults that need them are left out")
	flag.StringVar(&o.old, "old", ".tmp/"+release.PreviousCommit+"/muster", "muster of the last release, which make previous-release builds")
	flag.StringVar(&o.envoy, "envoy", ".tmp/envoy/1.40.2/envoy", "the Envoy that agents run, which make envoy installs")
	flag.IntVar(&o.parallel, "parallel", 1, "how many schedules run at the same time, each in namespaces of its own")
	flag.StringVar(&o.rows, "rows", "", "rows of the table, or names of faults, separated by commas (default all)")
	flag.StringVar(&o.keep, "keep", "", "directory for the evidence of violations")
	flag.BoolVar(&o.race, "race", false, "build the servers with the race detector")
	flag.BoolVar(&o.list, "list", false, "print the schedules and do nothing")
	flag.DurationVar(&o.limit, "limit", 0, "begin no schedule after so long; 0 is no limit")
	flag.BoolVar(&o.failFast, "fail-fast", false, "end at the first violation")
	flag.BoolVar(&o.prove, "prove", false, "lie to the oracle, and fail unless it notices")
	flag.BoolVar(&o.check, "check", false, "only tell whether this machine can run the tests, and why not")
	flag.StringVar(&o.save, "save", "", "file for the tally, as JSON")
	flag.StringVar(&o.page, "page", "", "file for the tally as a page, test/chaos/README.md")
	flag.StringVar(&o.from, "from", "", "file of a saved tally, to write the page again without a run")
	flag.Parse()
	if o.from != "" {
		return 0, pageOf(o)
	}
	if o.check {
		return 0, netlab.Check()
	}

	if o.parallel < 1 || o.parallel > 1 && (o.save != "" || o.page != "") {
		return 2, errors.New("-parallel must be at least 1, and 1 with -save or -page: schedules that share the CPUs distort the times")
	}
	faults, plan, err := o.plan()
	if err != nil {
		return 2, err
	}
	if o.list {
		for _, s := range plan {
			fmt.Println(s)
		}
		return 0, nil
	}
	if os.Getenv(binaryEnv) == "" {
		return outside(o)
	}
	if _, _, err := netlab.Enter(); err != nil {
		return 1, err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return inside(ctx, o, faults, plan, os.Stdout)
}

// plan returns the faults that the options select, and the schedules that are known before the run.
func (o options) plan() (faults []fault, plan []schedule, err error) {
	n, err := networkNamed(o.network)
	if err != nil {
		return nil, nil, err
	}
	if faults, err = ofRows(allFaults(), o.rows); err != nil {
		return nil, nil, err
	}
	if o.binary != "" {
		failpoints, err := hasFailpoints(o.binary)
		if err != nil {
			return nil, nil, err
		}
		faults = slices.DeleteFunc(faults, func(f fault) bool { return f.failpoint && !failpoints })
	}
	switch faults = possibleOn(n, faults); {
	case len(faults) == 0:
		return nil, nil, errors.New("none of the faults can run with this binary on this network")
	case o.atLeast > 0 && (o.each == 0 || n != lan()):
		return nil, nil, errors.New("-at-least needs -each, and chooses the networks itself")
	case o.prove:
		for _, f := range proofs() {
			plan = append(plan, schedule{seed: o.seed, network: n, steps: []step{{f, o.seed}}})
		}
	case o.atLeast > 0:
		plan = slices.Concat(on(n, each(faults, o.seed, o.each)), longRun(faults, o.seed))
	case o.each > 0:
		plan = on(n, each(faults, o.seed, o.each))
	default:
		plan = on(n, mixed(faults, o.seed, o.faults))
	}
	return faults, plan, nil
}

// outside builds the server and runs this program again in namespaces, o.parallel times.
func outside(o options) (code int, err error) {
	if err := netlab.Check(); err != nil {
		return 1, err
	}
	for _, path := range []string{o.old, o.envoy} {
		if _, err := os.Stat(path); err != nil {
			return 1, fmt.Errorf("%w: run make previous-release envoy", err)
		}
	}
	dir, err := os.MkdirTemp("", "muster-chaos-")
	if err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	binary, built := "", o.binary
	if o.binary == "" {
		binary, err = buildServer(ctx, dir, o.race)
		built = source(ctx)
	} else {
		binary, err = linkServer(dir, o.binary)
	}
	if err == nil {
		err = os.Setenv(sourceEnv, built)
	}
	stop()
	if err != nil {
		return 1, err
	}
	if err := os.Setenv(binaryEnv, binary); err != nil {
		return 1, err
	}
	codes, errs := make([]int, o.parallel), make([]error, o.parallel)
	var labs sync.WaitGroup
	for i := range o.parallel {
		labs.Go(func() { _, codes[i], errs[i] = netlab.Enter() })
	}
	labs.Wait()
	return slices.Max(codes), errors.Join(errs...)
}

// claim reports whether this process is the first to ask for a schedule of the plan.
func claim(schedule int) (bool, error) {
	err := os.Mkdir(filepath.Join(filepath.Dir(os.Getenv(binaryEnv)), fmt.Sprint("schedule-", schedule)), 0o700)
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	}
	return err == nil, err
}

// sourceEnv tells the process in the namespaces what was built.
const sourceEnv = "MUSTER_CHAOS_SOURCE"

// source names the commit that is built, as far as git knows.
func source(ctx context.Context) string {
	out, err := exec.CommandContext(ctx, "git", "describe", "--always", "--dirty", "--abbrev=12").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
}

// pageOf writes the page of a saved tally.
func pageOf(o options) error {
	t, err := loadTally(o.from)
	if err != nil {
		return err
	}
	return t.writePage(o.page)
}

func (t *tally) writePage(path string) error {
	if path == "" {
		t.page(os.Stdout)
		return nil
	}
	var b strings.Builder
	t.page(&b)
	return os.WriteFile(path, []byte(b.String()), 0o644)
}

// inside carries out the schedules that no other process has claimed.
func inside(ctx context.Context, o options, faults []fault, plan []schedule, out io.Writer) (int, error) {
	l, err := newLab(os.Getenv(binaryEnv), o.old, o.envoy)
	if err != nil {
		return 1, err
	}
	t := newTally(faults)
	t.Commit, t.Date, t.Race = os.Getenv(sourceEnv), time.Now().UTC().Format("2 January 2006"), o.race
	t.Hold = o.hold
	r := &runner{lab: l, out: out, keep: o.keep, hold: o.hold, tally: t}
	i := 0
	for s := range schedules(o, faults, plan, t) {
		if i++; ctx.Err() != nil || (o.limit > 0 && l.now() > o.limit) || (o.failFast && t.Violations > 0) {
			break
		}
		var mine bool
		if mine, err = claim(i); mine {
			err = r.run(ctx, s)
		}
		if err != nil {
			break
		}
		if t.Ran = l.now(); o.save != "" {
			if err = t.save(o.save); err != nil {
				break
			}
		}
	}
	var summary strings.Builder // written at once, as other processes write, too
	t.print(&summary)
	fmt.Fprint(out, summary.String())
	err = errors.Join(err, l.close())
	switch {
	case err != nil:
		return 1, err
	case ctx.Err() != nil:
		return 130, nil
	case o.prove && t.Violations == t.Schedules:
		fmt.Fprintln(out, "the oracle noticed everything")
		return 0, nil
	case o.prove:
		return 3, fmt.Errorf("the oracle noticed %d of %d lies", t.Violations, t.Schedules)
	}
	if o.page != "" {
		err = t.writePage(o.page)
	}
	if t.Violations > 0 {
		return 3, err
	}
	return 0, err
}
