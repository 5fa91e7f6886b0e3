package cli

import (
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/apply"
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
	return apply.Watch(ctx, s.env.files(), s.input.names, s, !s.write.dryRun)
}

// CurrentRevision returns the group's current revision.
func (s *syncing) CurrentRevision(ctx context.Context) (uint64, error) {
	c, err := connect(s.app)
	if err != nil {
		return 0, err
	}
	defer c.close()
	return c.revisionOf(ctx)
}

// Read reads the files.
func (s *syncing) Read(ctx context.Context) (*apply.Source, error) {
	return s.input.readForGroup(ctx, s.app)
}

// Final reports whether an error ends a watch, because a retry cannot fix it.
func (*syncing) Final(err error) bool {
	code, _ := classify(err)
	trimmed := status.Code(err) == codes.OutOfRange // other writers pushed the compared revision out of the history
	return code == exitDenied || code == exitNotFound && !trimmed || errors.As(err, &declinedError{})
}

// Failed prints an error after which the watch continues.
func (s *syncing) Failed(ctx context.Context, err error) { s.report(ctx, err) }
