package acme

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

const (
	commandTimeout = 2 * time.Minute
	// maxOutput bounds the error output that is logged of a command, in bytes.
	maxOutput = 1 << 10
)

// txtRecord is the response to a DNS-01 challenge. Without a command, its methods do nothing.
type txtRecord struct {
	command, name, value string
	log                  *slog.Logger
}

// present creates the record, and waits for name servers to get it.
func (r txtRecord) present(ctx context.Context, wait time.Duration) error {
	if r.command == "" {
		return nil
	}
	if err := r.run(ctx, "present"); err != nil {
		return err
	}
	sleep.For(ctx, wait)
	return ctx.Err()
}

// cleanUp leaves the record if the job was cancelled: the CA may be about to read it, and the next leader removes it.
func (r txtRecord) cleanUp(ctx context.Context) {
	if r.command != "" && ctx.Err() == nil {
		_ = r.run(ctx, "cleanup") // it is logged, and harms no certificate
	}
}

// run logs the command's error output. The returned error is for tenants too, so it has none.
func (r txtRecord) run(ctx context.Context, verb string) error {
	limited, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var output firstBytes
	cmd := exec.CommandContext(limited, r.command, verb, r.name, r.value)
	cmd.Stderr, cmd.WaitDelay = &output, time.Second
	killChildren(cmd)
	err := cmd.Run()
	if err == nil || errors.Is(err, exec.ErrWaitDelay) || ctx.Err() != nil { // a child that keeps the output open is no failure
		return ctx.Err()
	}
	r.log.Warn("dns_command failed", "verb", verb, "record", r.name, "error", err, "output", string(output))
	if limited.Err() != nil {
		return fmt.Errorf("the issuer's dns_command did not finish within %v", commandTimeout)
	}
	return errors.New("the issuer's dns_command failed; the leader's log has its output")
}

// firstBytes is a writer that keeps maxOutput bytes.
type firstBytes []byte

func (b *firstBytes) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), maxOutput-len(*b))]...)
	return len(p), nil
}
