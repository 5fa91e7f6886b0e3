package handover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
)

// Flag is the hidden flag with which a gateway starts its successor. A release without handovers exits on
// seeing it, before it has touched the cache or subscribed.
const Flag = "take-over"

// A successor starts with these descriptors. Both pipes carry JSON values.
const (
	ordersFD      = 3 // an offer, and `true` if it is to accept connections
	reportsFD     = 4
	firstSocketFD = 5
)

// offer is what a successor must know of the old process.
type offer struct {
	Addresses []string      `json:"addresses"` // of the sockets, from firstSocketFD on
	Status    servingStatus `json:"standing"`
}

// report is a message of a successor. One of the fields is set.
type report struct {
	Waiting string `json:"waiting,omitempty"`
	Failed  string `json:"failed,omitempty"`
	Ready   bool   `json:"ready,omitempty"`
}

// startSuccessor runs a command line, and returns when its process has been told to accept connections on the
// sockets. After an error that process has ended, and has accepted none.
func startSuccessor(ctx context.Context, args []string, o offer, sockets []*os.File) (*exec.Cmd, error) {
	theirOrders, orders, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer closeAll(theirOrders, orders)
	reports, theirReports, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer closeAll(reports, theirReports)
	if !slices.Contains(args, "--"+Flag) {
		args = append(slices.Clone(args), "--"+Flag)
	}
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // it outlives this process
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.ExtraFiles = append([]*os.File{theirOrders, theirReports}, sockets...)
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("the new process cannot be started: %w", err)
	}
	closeAll(theirOrders, theirReports) // so that the pipes end with the process
	defer context.AfterFunc(ctx, func() { closeAll(orders, reports) })()

	send, receive := json.NewEncoder(orders), json.NewDecoder(reports)
	_ = send.Encode(o) // a process that does not take it may still say why
	var last report
	for err == nil && !last.Ready && last.Failed == "" {
		err = receive.Decode(&last)
	}
	if last.Ready && ctx.Err() == nil && send.Encode(true) == nil {
		return cmd, nil
	}
	_ = cmd.Process.Kill() // it may have exited
	_ = cmd.Wait()         // ProcessState has the result
	switch {
	case last.Failed != "":
		return nil, fmt.Errorf("the new process failed: %s", last.Failed)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, fmt.Errorf("the new process was not ready in time: %s", cmp.Or(last.Waiting, "it did not respond"))
	case ctx.Err() != nil:
		return nil, errStopping
	}
	return nil, fmt.Errorf("the new process ended (%s): it is a release without handovers, or the log says why", cmd.ProcessState)
}
