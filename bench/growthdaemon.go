package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/internal/sleep"
)

// daemon is a process of `muster server`, `relay` or `gateway`.
type daemon struct {
	*child
	// counts is set if the process is a daemonProcess.
	counts bool
	log    string // the file of its standard error
}

// startDaemon runs a binary, or this program if that is empty.
func startDaemon(ctx context.Context, binary, log string, args []string) (*daemon, error) {
	counts := binary == ""
	if counts {
		binary, args = os.Args[0], slices.Concat([]string{"daemon"}, args)
	}
	stderr, err := os.Create(log)
	if err != nil {
		return nil, err
	}
	defer stderr.Close()
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stderr = stderr
	c, err := startChild(cmd)
	if err != nil {
		return nil, err
	}
	return &daemon{c, counts, log}, nil
}

// daemonProcess runs a command of muster, and reports its allocations, until standard input closes.
func daemonProcess(ctx context.Context, args []string) error {
	stop, err := profiling(args[0])
	if err != nil {
		return err
	}
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		env := cli.OSEnv()
		env.Stdin, env.Stdout = strings.NewReader(""), os.Stderr
		if code := cli.Run(ctx, args, env); code != 0 {
			os.Exit(code) // the read of standard input cannot be interrupted
		}
	})
	return answer(func(request) (reply, error) {
		used := ownUsage()
		return reply{Count: int64(used[allocations]), Bytes: int64(used[allocatedBytes])}, nil
	})
}

func (d *daemon) stop() {
	if !d.counts {
		_ = d.cmd.Process.Signal(os.Interrupt) // it fails only if the process has ended
	}
	d.child.stop()
}

// usage returns what the process has used since its start. The written bytes include those sent on sockets.
func (d *daemon) usage() (u usage, err error) {
	if d.counts {
		counted, err := d.call(request{})
		if err != nil {
			return u, err
		}
		u[allocations], u[allocatedBytes] = float64(counted.Count), float64(counted.Bytes)
	}
	if u[cpuTime], err = cpuOf(d.cmd.Process.Pid); err != nil {
		return u, err
	}
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", d.cmd.Process.Pid))
	if err != nil {
		return u, err
	}
	_, err = fmt.Sscanf(string(counters), "rchar: %d\nwchar: %g", new(int64), &u[writtenBytes])
	return u, err
}

// ownUsage returns the CPU time and the allocations of this process.
func ownUsage() usage {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return usage{cpuTime: cpuSeconds(), allocations: float64(m.Mallocs), allocatedBytes: float64(m.TotalAlloc)}
}

func (u usage) minus(earlier usage) usage {
	for m := range u {
		u[m] -= earlier[m]
	}
	return u
}

// busy reports whether a thread of the process runs, waits for a CPU or waits for the disk. Unlike the CPU time, that
// tells rest from starvation on a loaded machine.
func (d *daemon) busy() (bool, error) {
	dir := fmt.Sprintf("/proc/%d/task/", d.cmd.Process.Pid)
	threads, err := os.ReadDir(dir)
	for _, thread := range threads {
		stat, _ := os.ReadFile(dir + thread.Name() + "/stat") // the thread may have ended
		switch state := stat[bytes.LastIndexByte(stat, ')')+1:]; {
		case bytes.HasPrefix(state, []byte(" R")), bytes.HasPrefix(state, []byte(" D")):
			return true, nil
		case bytes.HasPrefix(state, []byte(" Z")) && len(threads) == 1:
			said, err := os.ReadFile(d.log)
			return false, errors.Join(fmt.Errorf("a daemon has ended: %s", said), err)
		}
	}
	return false, err
}

// awaitRest returns once none of the daemons, which may be nil, was busy at two checks in a row. One check can miss work
// that is passing between two processes.
func awaitRest(ctx context.Context, daemons []*daemon) error {
	start := time.Now()
	for calm := 0; calm < 2; {
		if !sleep.For(ctx, min(time.Since(start)/4, 20*time.Millisecond)+500*time.Microsecond) { // the checks take CPU from long work
			return ctx.Err()
		}
		calm++
		for _, d := range daemons {
			if d == nil {
				continue
			}
			busy, err := d.busy()
			if err != nil {
				return err
			}
			if busy {
				calm = 0
				break
			}
		}
	}
	return nil
}
