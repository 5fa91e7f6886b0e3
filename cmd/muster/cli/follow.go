package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// lookEvery is how often followed files are looked at.
	lookEvery = time.Second / 2
	// settled is how long files stand still when they are written, and settledToDelete how
	// long before something that is missing in them is deleted: it may still come.
	settled, settledToDelete = time.Second, 5 * time.Second
)

// errNotYet says that files may not be complete.
var errNotYet = errors.New("not yet")

// follow syncs whenever the files have changed, until ctx ends.
func (s *syncing) follow(ctx context.Context) error {
	if len(s.args) == 0 || slices.Contains(s.args, "-") {
		return usagef("--watch needs at least one file or directory, and cannot watch stdin")
	}
	if s.write.expected != "" {
		return usagef("--watch creates many revisions, so it cannot be combined with --expected-revision")
	}
	s.yes = s.yes || !s.env.StdinTTY
	s.say("Watching %s.", strings.Join(s.args, ", "))
	var seen, done, told string // states of the files, and the last failure
	var since time.Time
	needed := settled
	texts := map[string][]byte{}
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		state, err := s.stateOf(s.args)
		if err != nil {
			err = usagef("%v; nothing was changed", err)
			state = err.Error()
		}
		if state != seen {
			seen, since, needed = state, time.Now(), settled
		}
		if still := time.Since(since); still >= needed && state != done {
			if err == nil {
				texts, err = s.syncFolder(ctx, texts, state, still)
			}
			if ctx.Err() != nil {
				return nil
			}
			code, _ := classify(err)
			switch {
			case err == nil:
				done, told = state, ""
				s.yes = true
			case errors.Is(err, errNotYet):
				needed = settledToDelete
			case code == exitDenied || code == exitNotFound:
				return err
			case code == exitInvalid:
				s.report(ctx, err)
				done, told = state, ""
			case message(err) != told: // it is tried again
				s.report(ctx, err)
				told = message(err)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// syncFolder syncs files that are in a state since some time. before are their texts when
// they were last synced, and it returns the new ones.
func (s *syncing) syncFolder(ctx context.Context, before map[string][]byte, state string, still time.Duration) (map[string][]byte, error) {
	src, err := s.readForGroup(ctx, s.args)
	if src != nil {
		for name, text := range src.texts {
			if isCutOff(before[name], text) {
				return before, usagef("%s is empty or truncated; nothing was changed", name)
			}
		}
	}
	if err != nil {
		return before, err
	}
	if now, err := s.stateOf(s.args); err != nil || now != state {
		return before, errNotYet // they changed while they were read
	}
	err = s.sync(ctx, src, func(deletions int) error {
		if deletions > 0 && still < settledToDelete {
			return errNotYet
		}
		return nil
	})
	if err != nil {
		return before, err
	}
	return src.texts, nil
}

// isCutOff says whether a text is empty, or the beginning of the one before up to the middle
// of a line.
func isCutOff(before, text []byte) bool {
	return len(bytes.TrimSpace(text)) == 0 || len(text) < len(before) && bytes.HasPrefix(before, text) && !bytes.HasSuffix(text, []byte("\n"))
}

// stateOf describes files: it changes when one is written, or when a link leads elsewhere.
func (a *app) stateOf(args []string) (string, error) {
	var b strings.Builder
	for _, arg := range args {
		names, err := a.expand(arg)
		if err != nil {
			return "", err
		}
		for _, name := range names {
			file, err := filepath.EvalSymlinks(a.env.path(name))
			if err != nil {
				return "", fmt.Errorf("read files: %w", err)
			}
			info, err := os.Stat(file)
			if err != nil {
				return "", fmt.Errorf("read files: %w", err)
			}
			fmt.Fprintln(&b, name, file, info.Size(), info.ModTime().UnixNano())
		}
	}
	return b.String(), nil
}
