package cli

import (
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// follow keeps the group equal to the files until ctx ends.
func (s *syncing) follow(ctx context.Context) error {
	if len(s.input.names) == 0 || slices.Contains(s.input.names, "-") {
		return usagef("--watch needs at least one file or directory, and cannot watch stdin")
	}
	if s.write.expected != "" {
		return usagef("--watch creates many revisions, so it cannot be combined with --expected-revision")
	}
	s.yes = s.yes || !s.env.StdinTTY
	s.say("Watching %s.", strings.Join(s.input.names, ", "))
	return watchFiles(ctx, s.env.files(), s.input.names, s, !s.write.dryRun)
}

// currentRevision returns the group's current revision.
func (s *syncing) currentRevision(ctx context.Context) (uint64, error) {
	c, err := s.connect()
	if err != nil {
		return 0, err
	}
	defer c.close()
	return c.revisionOf(ctx)
}

// read reads the files.
func (s *syncing) read(ctx context.Context) (*source, error) { return s.input.readForGroup(ctx, s.app) }

// final reports whether an error ends a watch, because a retry cannot fix it.
func (*syncing) final(err error) bool {
	code, _ := classify(err)
	trimmed := status.Code(err) == codes.OutOfRange // other writers pushed the compared revision out of the history
	return code == exitDenied || code == exitNotFound && !trimmed || errors.As(err, &declinedError{})
}

// failed prints an error after which the watch continues.
func (s *syncing) failed(ctx context.Context, err error) { s.report(ctx, err) }
