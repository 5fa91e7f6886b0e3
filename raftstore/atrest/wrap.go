package atrest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// Wrapper encrypts a key file, so that a disk does not hold its own key in clear.
type Wrapper interface {
	Wrap(plain []byte) ([]byte, error)
	Unwrap(wrapped []byte) ([]byte, error)
}

// Commands is a Wrapper of two commands, such as those of a key management service. Each reads
// stdin and writes stdout. They are split at spaces and run without a shell, which a container may lack.
type Commands struct {
	WrapWith, UnwrapWith string
	// Dir is where they run; empty is the process's directory.
	Dir string
}

// commandTimeout bounds a command, so that a start fails and does not hang.
const commandTimeout = time.Minute

// Wrap implements Wrapper.
func (c Commands) Wrap(plain []byte) ([]byte, error) { return c.run(c.WrapWith, plain) }

// Unwrap implements Wrapper.
func (c Commands) Unwrap(wrapped []byte) ([]byte, error) { return c.run(c.UnwrapWith, wrapped) }

func (c Commands) run(command string, in []byte) ([]byte, error) {
	words := strings.Fields(command)
	if len(words) == 0 {
		return nil, errors.New("the command is empty")
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Dir, cmd.Stdin, cmd.WaitDelay = c.Dir, bytes.NewReader(in), time.Second
	out, err := cmd.Output()
	if ctx.Err() != nil {
		return nil, fmt.Errorf("the command timed out after %s", commandTimeout)
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		said, _, _ := bytes.Cut(exit.Stderr, []byte(keyPrefix)) // a command may quote its input
		return nil, fmt.Errorf("the command failed: %w: %.500s", err, bytes.TrimSpace(said))
	}
	return out, err
}

// keyPrefix begins each secret key.
const keyPrefix = "AGE-SECRET-KEY-"

// Open returns the keys in the content of a key file, which w may have wrapped; w may be nil. If there is
// a w and the content is in clear, wrapped is what the file should hold instead.
func Open(content []byte, w Wrapper) (keys *Keys, wrapped []byte, err error) {
	keys, err = Parse(content)
	switch {
	case w == nil && err != nil:
		return nil, nil, fmt.Errorf("%w; if it is wrapped, give its passphrase or commands", err)
	case w == nil:
		return keys, nil, nil
	case err == nil:
		wrapped, err = wrapChecked(content, w)
		return keys, wrapped, err
	}
	if content, err = w.Unwrap(content); err == nil {
		keys, err = Parse(content)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("unwrap it: %w", err)
	}
	return keys, nil, nil
}

// wrapChecked unwraps what it has wrapped: the result will be the only copy of the key.
func wrapChecked(plain []byte, w Wrapper) ([]byte, error) {
	wrapped, err := w.Wrap(plain)
	if err != nil {
		return nil, fmt.Errorf("wrap it: %w", err)
	}
	if bytes.Contains(wrapped, []byte(keyPrefix)) {
		return nil, errors.New("the wrap command leaves the key in plaintext")
	}
	back, err := w.Unwrap(wrapped)
	if err != nil {
		return nil, fmt.Errorf("verify unwrapping: %w", err)
	}
	if !bytes.Equal(bytes.TrimSpace(back), bytes.TrimSpace(plain)) {
		return nil, errors.New("the unwrapped key differs from the original")
	}
	return wrapped, nil
}
