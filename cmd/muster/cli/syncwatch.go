package cli

import (
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/apply"
)

// follow keeps the group equal to the files until ctx ends.
func (s *syncing) follow(ctx context.Context) error {
	if len(s.input.names) == 0 || slices.Contains(s.input.names, "-") {
		return cmdline.Usagef("--watch needs at least one file or directory, and cannot watch stdin")
	}
	if s.write.expected != "" {
		return cmdline.Usagef("--watch creates many revisions, so it cannot be combined with --expected-revision")
	}
	s.yes = s.yes || !s.Env.StdinTTY
	s.Say("Watching %s.", strings.Join(s.input.names, ", "))
	return apply.Watch(ctx, s.Env.Files(), s.input.names, s, !s.write.dryRun)
}

// CurrentRevision returns the group's current revision.
func (s *syncing) CurrentRevision(ctx context.Context) (uint64, error) {
	c, err := connect(s.App)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	return c.revisionOf(ctx)
}

// Read reads the files.
func (s *syncing) Read(ctx context.Context) (*apply.Source, error) {
	return s.input.readForGroup(ctx, s.App)
}

// Final reports whether an error ends a watch, because a retry cannot fix it.
func (*syncing) Final(err error) bool {
	code, _ := cmdline.Classify(err)
	trimmed := status.Code(err) == codes.OutOfRange // other writers pushed the compared revision out of the history
	return code == cmdline.ExitDenied || code == cmdline.ExitNotFound && !trimmed || errors.As(err, &declinedError{})
}

// Failed prints an error after which the watch continues.
func (s *syncing) Failed(ctx context.Context, err error) { s.Report(ctx, err) }
